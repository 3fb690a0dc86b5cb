//! Lets ureq use our TLS. Like Kubernetes's own clients, and unlike ureq's TLS, it accepts a server whose certificate is
//! itself the trusted authority.

use std::io::{Read, Write};
use std::time::Duration;

use redoubt_net::blocking::Connection;
use redoubt_net::tls::Certificates;
use redoubt_net::values::Limits;
use ureq::Error;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport,
};

#[derive(Debug)]
pub struct Dialler {
    pub tls: Certificates,
    /// Limits the connect, and each read and write.
    pub timeout: Duration,
}

impl Connector for Dialler {
    type Out = Line;

    fn connect(&self, details: &ConnectionDetails<'_>, _: Option<()>) -> Result<Option<Line>, Error> {
        let addresses = details.addrs.iter().copied();
        let connection = Connection::open(addresses, self.timeout, Limits::default(), Some(&self.tls))?;
        let buffers =
            LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(Line { connection, buffers }))
    }
}

#[derive(Debug)]
pub struct Line {
    connection: Connection,
    buffers: LazyBuffers,
}

impl Transport for Line {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, _: NextTimeout) -> Result<(), Error> {
        Ok(self.connection.write_all(&self.buffers.output()[..amount])?)
    }

    fn await_input(&mut self, _: NextTimeout) -> Result<bool, Error> {
        let amount = self.connection.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    /// A connection serves one request.
    fn is_open(&mut self) -> bool {
        false
    }

    fn is_tls(&self) -> bool {
        true
    }
}
