//! The agent and its verbs as processes. The tests share one program, since each further one takes long to link.

mod program;
mod real_agent;
mod socket_group;
