//! The driver for the Rust crate `redis`. The lab starts itself with a hidden verb to run it.

use std::time::Duration;

use redis::cluster::ClusterClient;
use redis::sentinel::{SentinelClient, SentinelServerType};
use redis::{AsyncCommands, AsyncConnectionConfig, RedisResult};

use super::account::now_s;

/// The hidden subcommand that runs this driver.
pub const VERB: &str = "run-client";
/// The longest recommended wait for a connection.
const TO_CONNECT: Duration = Duration::from_secs(1);

/// Runs the driver with these arguments.
pub async fn run(args: &[String]) -> RedisResult<()> {
    let [variant, key, timeout_ms, addresses @ ..] = args else {
        println!("{}", version().unwrap_or("?"));
        return Ok(());
    };
    if variant == "proxy" {
        return through_proxy(&addresses[0], key).await;
    }
    let urls = addresses.iter().map(|address| format!("redis://{address}/")).collect();
    let timeout = Duration::from_millis(timeout_ms.parse().map_err(std::io::Error::other)?);
    let timeout = variant.ends_with("recommended").then_some(timeout);
    if variant.starts_with("sentinel") {
        through_sentinels(urls, key, timeout).await
    } else {
        in_a_cluster(urls, key, timeout).await
    }
}

/// The version of the `redis` crate, read from Cargo.lock, since the crate has no constant for it.
fn version() -> Option<&'static str> {
    let (_, rest) = include_str!("../../../../Cargo.lock").split_once("name = \"redis\"\nversion = \"")?;
    rest.split('"').next()
}

async fn through_proxy(address: &str, key: &str) -> RedisResult<()> {
    let url = format!("redis://application:{}@{address}/", std::fs::read_to_string("password")?.trim());
    let mut connection = redis::Client::open(url)?.get_multiplexed_async_connection().await?;
    let mut transaction = redis::pipe();
    transaction.atomic().incr(format!("{key}:a"), 1).incr(format!("{key}:b"), 1);
    repeat(async |number| {
        // The crate's timeout is shorter than some failovers. Both requests are sent in any case, so that later counts can be checked.
        let replies = (connection.incr(key, 1).await, transaction.query_async(&mut connection).await);
        let (count, (a, b)): (u64, (u64, u64)) = (replies.0?, replies.1?);
        if [count, a, b] == [number; 3] {
            return Ok(());
        }
        Err(std::io::Error::other(format!("write {number} has counted {count} {a} {b}")).into())
    })
    .await
}

async fn through_sentinels(urls: Vec<String>, key: &str, timeout: Option<Duration>) -> RedisResult<()> {
    let mut sentinels =
        SentinelClient::build(urls, String::from("mymaster"), None, SentinelServerType::Master)?;
    let mut config = AsyncConnectionConfig::new();
    if let Some(limit) = timeout {
        config = config.set_connection_timeout(Some(limit.min(TO_CONNECT))).set_response_timeout(Some(limit));
    }
    reconnecting(key, async || sentinels.get_async_connection_with_config(&config).await).await
}

async fn in_a_cluster(urls: Vec<String>, key: &str, timeout: Option<Duration>) -> RedisResult<()> {
    let Some(limit) = timeout else {
        let mut connection = ClusterClient::new(urls)?.get_async_connection().await?;
        return repeat(async |number| connection.rpush(key, number).await).await;
    };
    let cluster = ClusterClient::builder(urls)
        .connection_timeout(limit.min(TO_CONNECT))
        .response_timeout(limit)
        .retries(2)
        .min_retry_wait(10)
        .max_retry_wait(100)
        .build()?;
    reconnecting(key, async || cluster.get_async_connection().await).await
}

/// Writes in a loop, and opens a new connection after each error.
async fn reconnecting<C: AsyncCommands>(
    key: &str,
    mut connect: impl AsyncFnMut() -> RedisResult<C>,
) -> RedisResult<()> {
    let mut working = None;
    repeat(async |number| {
        let mut connection = match working.take() {
            Some(connection) => connection,
            None => connect().await?,
        };
        let () = connection.rpush(key, number).await?;
        working = Some(connection);
        Ok(())
    })
    .await
}

async fn repeat(mut write: impl AsyncFnMut(u64) -> RedisResult<()>) -> RedisResult<()> {
    for number in 1..u64::MAX {
        match write(number).await {
            Ok(()) => println!("ok {number} {}", now_s()),
            Err(error) => println!("error {error}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}
