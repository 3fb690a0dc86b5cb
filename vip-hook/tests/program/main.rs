//! Tests of the agent and its subcommands as processes. The tests share one program, since each further one takes long
//! to link.

mod program;
mod real_agent;
mod socket_group;
