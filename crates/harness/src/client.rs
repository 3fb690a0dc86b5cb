//! Connections to servers, none of which waits for ever. They use the [`Login`] of their address.
//!
//! The `redis` crate gets its encrypted streams from here. It would read all the system's authorities for each of its own.

use std::collections::HashMap;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use redis::aio::{MultiplexedConnection, PubSub};
use redis::io::tcp::TcpSettings;
use redis::{
    AsyncConnectionConfig, Client, Cmd, FromRedisValue, IntoConnectionInfo, Parser, RedisConnectionInfo,
    RedisResult, Value,
};
use redoubt_net::{blocking, dial};

use crate::error::{LabError, Result};
use crate::logins::{Login, User};

/// The timeout for a test's own commands; generous, since machines that run tests are busy.
pub const LONG_TIMEOUT: Duration = Duration::from_secs(30);

/// Connects to `addr`; connecting and every later answer may take `limit` at most.
pub async fn connect(addr: SocketAddr, limit: Duration) -> RedisResult<MultiplexedConnection> {
    connect_as(User::Administrator, addr, limit).await
}

/// Like `connect`, with the rights of `user`.
pub async fn connect_as(user: User, addr: SocketAddr, limit: Duration) -> RedisResult<MultiplexedConnection> {
    let login = Login::at(addr, user);
    let config =
        AsyncConnectionConfig::new().set_connection_timeout(Some(limit)).set_response_timeout(Some(limit));
    if login.certificates.is_none() && login.credentials.is_none() {
        return client_of(addr)?.get_multiplexed_async_connection_with_config(&config).await;
    }
    let greeting = greeting(&login);
    let connected = tokio::time::timeout(limit, async {
        let stream = dial::to_any([addr], None, login.certificates.as_ref()).await?;
        MultiplexedConnection::new_with_config(&greeting, stream, config).await
    });
    let (connection, driver) = connected.await.map_err(io::Error::from)??;
    tokio::spawn(driver);
    Ok(connection)
}

/// Connects to `addr` for subscriptions. The caller limits the wait.
pub async fn subscriber(addr: SocketAddr) -> RedisResult<PubSub> {
    let login = Login::at(addr, User::Administrator);
    PubSub::new(&greeting(&login), dial::to_any([addr], None, login.certificates.as_ref()).await?).await
}

fn greeting(login: &Login) -> RedisConnectionInfo {
    match &login.credentials {
        Some((name, password)) => RedisConnectionInfo::default().set_username(name).set_password(password),
        None => RedisConnectionInfo::default(),
    }
}

/// Opens an application's stream for a thread without a runtime; connecting and every later read may take `limit` at most.
pub fn open(addr: SocketAddr, limit: Duration) -> io::Result<blocking::Stream> {
    let socket = TcpStream::connect_timeout(&addr, limit)?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(limit))?;
    let login = Login::at(addr, User::Application);
    let mut stream = blocking::Stream::new(socket, login.certificates.as_ref())?;
    if let Some((name, password)) = &login.credentials {
        stream.write_all(&cmd(&["AUTH", name, password]).get_packed_command())?;
        Parser::new().parse_value(&mut stream).and_then(Value::extract_error).map_err(io::Error::other)?;
    }
    Ok(stream)
}

/// A connection for a thread without a runtime. After a timeout its replies no longer match its requests, so it has to
/// be dropped.
pub struct Blocking {
    stream: blocking::Stream,
    parser: Parser,
}

impl Blocking {
    /// Connects as [`open`] does.
    pub fn connect(addr: SocketAddr, limit: Duration) -> RedisResult<Blocking> {
        Ok(Blocking { stream: open(addr, limit)?, parser: Parser::new() })
    }

    /// Sends one command and waits for its reply.
    pub fn ask<T: FromRedisValue>(&mut self, words: &[&str]) -> RedisResult<T> {
        self.stream.write_all(&cmd(words).get_packed_command())?;
        Ok(T::from_redis_value(self.parser.parse_value(&mut self.stream)?.extract_error()?)?)
    }
}

fn client_of(addr: SocketAddr) -> RedisResult<Client> {
    // Without TCP_NODELAY a request would wait for the ACK of the previous one.
    let at_once = TcpSettings::default().set_nodelay(true);
    let server = format!("redis://{addr}/").into_connection_info()?.set_tcp_settings(at_once);
    Client::open(server)
}

/// Builds a command from its name and arguments.
pub fn cmd(words: &[&str]) -> Cmd {
    let mut command = Cmd::new();
    for word in words {
        command.arg(*word);
    }
    command
}

/// Sends one command over a connection of its own.
pub async fn ask<T: FromRedisValue>(addr: SocketAddr, limit: Duration, words: &[&str]) -> Result<T> {
    let answer = async { cmd(words).query_async(&mut connect(addr, limit).await?).await };
    answer.await.map_err(LabError::redis(format!("{} to {addr}", words.join(" "))))
}

/// Splits the text of INFO into its fields.
pub fn info_fields(text: &str) -> HashMap<String, String> {
    text.lines()
        .filter_map(|line| line.trim_end().split_once(':'))
        .map(|(field, value)| (field.to_string(), value.to_string()))
        .collect()
}

/// A node's replication role, as it reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// The node is a master and takes writes.
    Master {
        /// How many replicas are online.
        online_replicas: usize,
        /// The master's replication offset in bytes.
        offset: u64,
    },
    /// The node replicates another.
    Replica {
        /// The port of the replica's master.
        master_port: u16,
        /// Whether the replica's link to its master is up and the initial transfer is done.
        link_up: bool,
        /// The replication offset that the replica has applied, in bytes.
        offset: u64,
    },
}

impl Role {
    /// Reads the replication section of INFO.
    pub fn from_info(fields: &HashMap<String, String>) -> std::result::Result<Role, String> {
        let text = |name: &str| fields.get(name).ok_or(format!("INFO replication has no field {name}"));
        let number =
            |name: &str| text(name)?.parse::<u64>().map_err(|_| format!("{name} of INFO is no number"));
        match text("role")?.as_str() {
            "master" => Ok(Role::Master {
                online_replicas: fields
                    .iter()
                    .filter(|(name, value)| name.starts_with("slave") && value.contains("state=online"))
                    .count(),
                offset: number("master_repl_offset")?,
            }),
            "slave" => Ok(Role::Replica {
                master_port: number("master_port")? as u16,
                link_up: text("master_link_status")? == "up",
                // `slave_repl_offset` is absent until the first synchronisation.
                offset: number("slave_repl_offset").unwrap_or(0),
            }),
            other => Err(format!("INFO says role:{other}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_both_roles() {
        let master = "# Replication\r\nrole:master\r\nconnected_slaves:2\r\n\
                      slave0:ip=127.0.0.1,port=2,state=online,offset=9,lag=0\r\n\
                      slave1:ip=127.0.0.1,port=3,state=wait_bgsave,offset=0,lag=0\r\nmaster_repl_offset:9\r\n";
        let role = Role::from_info(&info_fields(master)).unwrap();
        assert_eq!(role, Role::Master { online_replicas: 1, offset: 9 });
        let replica = "role:slave\r\nmaster_port:7000\r\nmaster_link_status:down\r\nslave_repl_offset:4\r\n";
        let role = Role::from_info(&info_fields(replica)).unwrap();
        assert_eq!(role, Role::Replica { master_port: 7000, link_up: false, offset: 4 });
    }

    #[test]
    fn an_absent_field_is_named() {
        let error = Role::from_info(&info_fields("role:slave\r\n")).unwrap_err();
        assert!(error.contains("master_port"), "{error}");
    }
}
