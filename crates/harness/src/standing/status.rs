//! `redoubt-lab status`: the state that each server of a deployment reports.
//!
//! On a terminal the table is redrawn in place, and each change of a server's state leaves a line above it.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use console::{Color, Term, style};
use futures_util::future::join_all;

use super::{NONE_IS_UP, Record, Standing};
use crate::client::{self, Role};
use crate::cluster::Topology;
use crate::error::{LabError, Result};
use crate::view::View;

const REFRESH: Duration = Duration::from_millis(250);
/// How long a server may take to answer, in the live view and in a single table.
const LIVE_LIMIT: Duration = Duration::from_millis(300);
const ONCE_LIMIT: Duration = Duration::from_secs(2);

type Fields = HashMap<String, String>;

/// One server's row in the status table.
struct Row {
    name: String,
    addr: SocketAddr,
    info: Fields,
    state: String,
    colour: Color,
}

/// Shows the deployment with this id, or all: until they end, or once if asked to or if stdout is no terminal.
pub async fn show(id: Option<u32>, once: bool) -> Result<()> {
    let mut running = Standing::running(id)?;
    if running.is_empty() {
        return Err(LabError::Other(NONE_IS_UP.into()));
    }
    let _logins = running.iter().map(Standing::log_in).collect::<Result<Vec<_>>>()?;
    let terminal = Term::stdout();
    if once || !terminal.is_term() {
        for standing in &running {
            println!("{}", lines(standing, &survey(&standing.record, ONCE_LIMIT).await).join("\n"));
        }
        return Ok(());
    }
    let (view, mut before) = (View::new(), HashMap::new());
    while !running.is_empty() {
        let mut screen = Vec::new();
        for standing in &running {
            let rows = survey(&standing.record, LIVE_LIMIT).await;
            for row in &rows {
                if before.insert(row.addr, row.state.clone()).is_some_and(|old| old != row.state) {
                    view.say(&format!("{} :{} {}", row.name, row.addr.port(), row.state));
                }
            }
            screen.extend(lines(standing, &rows));
        }
        view.show(fitted(screen, terminal.size()));
        tokio::time::sleep(REFRESH).await;
        for ended in running.extract_if(.., |standing| !standing.runs()) {
            view.say(&format!("{} has ended", ended.title()));
        }
    }
    view.finish();
    Ok(())
}

/// Truncates the lines to fit the terminal. A line that wraps or scrolls away could not be erased.
fn fitted(mut lines: Vec<String>, (height, width): (u16, u16)) -> Vec<String> {
    let room = usize::from(height).saturating_sub(2);
    let last = match lines.len().saturating_sub(room) {
        0 => "Ctrl-C leaves this view; the servers go on.".into(),
        hidden => format!("... and {hidden} more; --once prints all"),
    };
    lines.truncate(room);
    lines.push(style(last).dim().to_string());
    lines.iter().map(|line| console::truncate_str(line, usize::from(width), "").into_owned()).collect()
}

fn lines(standing: &Standing, rows: &[Row]) -> Vec<String> {
    let line = |[name, port, pid, keys, rate, state]: [&str; 6]| {
        format!("{name:11} {port:>5} {pid:>7} {keys:>7} {rate:>6}  {state}")
    };
    let mut lines = vec![
        format!("{}, files in {}", style(standing.title()).bold(), standing.dir.display()),
        style(line(["server", "port", "pid", "keys", "ops/s", "state"])).dim().to_string(),
    ];
    for row in rows {
        let field = |name: &str| row.info.get(name).map_or("-", String::as_str);
        let databases = row.info.values().filter_map(|value| part(value, "keys")?.parse::<u64>().ok());
        let keys =
            if row.info.contains_key("role") { databases.sum::<u64>().to_string() } else { "-".into() };
        let state = style(&row.state).fg(row.colour).to_string();
        lines.push(line([
            &row.name,
            &row.addr.port().to_string(),
            field("process_id"),
            &keys,
            field("instantaneous_ops_per_sec"),
            &state,
        ]));
    }
    lines
}

/// One part of an INFO field such as `keys=3,expires=0`.
fn part<'a>(field: &'a str, name: &str) -> Option<&'a str> {
    field.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
}

/// Asks all servers at once, so that several hung servers cost only one timeout.
async fn survey(record: &Record, limit: Duration) -> Vec<Row> {
    join_all(record.nodes.iter().chain(&record.sentinels).map(async |(name, addr)| {
        let mut info = Fields::new();
        let asked = async {
            info = client::info_fields(&client::ask::<String>(*addr, limit, &["INFO"]).await?);
            state(record, *addr, &info, limit).await
        };
        let (state, colour) = match asked.await {
            Ok((state, is_well)) => (state, if is_well { Color::Green } else { Color::Yellow }),
            Err(LabError::Redis { source, .. }) if source.is_timeout() => ("no answer".into(), Color::Red),
            Err(LabError::Redis { source, .. }) if source.is_io_error() => ("down".into(), Color::Red),
            Err(error) => (error.to_string(), Color::Red),
        };
        Row { name: name.clone(), addr: *addr, info, state, colour }
    }))
    .await
}

/// A server's state in words, and whether all is well with it.
async fn state(record: &Record, addr: SocketAddr, info: &Fields, limit: Duration) -> Result<(String, bool)> {
    let name_of = |wanted: String| {
        record
            .nodes
            .iter()
            .find(|(_, addr)| addr.to_string() == wanted)
            .map_or(wanted, |(name, _)| name.clone())
    };
    if info.contains_key("sentinel_masters") {
        let watched = info.get("master0").and_then(|field| {
            Some((part(field, "address")?.parse::<SocketAddr>().ok()?, part(field, "status")?))
        });
        return Ok(match watched {
            Some((master, status)) => {
                (format!("names {} as master, {status}", name_of(master.to_string())), status == "ok")
            }
            None => ("watches no master".into(), false),
        });
    }
    Ok(match Role::from_info(info).map_err(LabError::Other)? {
        Role::Replica { master_port, link_up, .. } => {
            let master =
                name_of(format!("{}:{master_port}", info.get("master_host").map_or("", String::as_str)));
            (format!("replica of {master}, link {}", if link_up { "up" } else { "down" }), link_up)
        }
        Role::Master { online_replicas, .. } if record.sentinels.is_empty() => {
            let ask = async |what| client::ask::<String>(addr, limit, &["CLUSTER", what]).await;
            let nodes = ask("NODES").await?;
            let own =
                Topology::parse(nodes.lines().find(|line| line.contains("myself")).unwrap_or_default())?;
            let slots = own.0.first().map_or(0, |member| member.slot_count());
            if ask("INFO").await?.contains("cluster_state:ok") {
                (format!("master of {slots} slots, replicas: {online_replicas}"), true)
            } else {
                (format!("master of {slots} slots, cluster down"), false)
            }
        }
        Role::Master { online_replicas, .. } => {
            let (set, is_well) = in_sync_set(info);
            (format!("master, replicas: {online_replicas}{set}"), is_well)
        }
    })
}

/// The text about a master's in-sync set, and whether that set protects its writes.
fn in_sync_set(info: &Fields) -> (String, bool) {
    let field = |name| info.get(name).map(String::as_str);
    match (field("insync_state"), field("insync_replicas")) {
        (None | Some("off"), _) => (String::new(), true),
        (Some("serving"), Some("0")) => (", alone in the in-sync set".into(), false),
        (Some("serving"), Some(replicas)) => (format!(", in the in-sync set: {replicas}"), true),
        (Some(state), _) => (format!(", in-sync set {state}"), false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_live_view_stays_inside_a_small_terminal() {
        let lines = fitted(vec!["x".repeat(100); 30], (10, 40));
        assert_eq!((lines.len(), lines[0].len()), (9, 40));
        assert!(lines[8].contains("22 more"));
    }

    #[test]
    fn a_master_that_is_alone_in_its_set_is_not_well() {
        let of = |text| in_sync_set(&client::info_fields(text));
        assert_eq!(of("insync_state:off"), (String::new(), true));
        assert_eq!(of("insync_state:serving\r\ninsync_replicas:1"), (", in the in-sync set: 1".into(), true));
        assert!(!of("insync_state:serving\r\ninsync_replicas:0").1 && !of("insync_state:waiting").1);
    }
}
