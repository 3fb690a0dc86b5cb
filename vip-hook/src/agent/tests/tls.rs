//! Tests of the agent's links over TLS, to mocks behind TLS listeners.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use redoubt_net::listen::{Ports, Takes};
use redoubt_net::tls::authority::Authority;
use redoubt_net::tls::{Audience, Certificates, Purpose};
use tokio::net::TcpStream;
use tokio::runtime::Handle;

use super::REDOUBT;
use super::stage::{Stage, VIP, until_status};
use crate::control::Status;

const DAY: Duration = Duration::from_secs(86_400);

/// A listener that takes only TLS, demands a certificate, and passes everything on to `mock`.
fn front(mock: SocketAddr, certificates: &Certificates) -> Ports {
    let runtime = Handle::current();
    let mut ports = Ports::new(runtime.clone(), certificates.clone(), Audience::Clients);
    ports.listen(&["127.0.0.1".into()], &[(0, Takes::Tls)], 16).unwrap();
    ports.start(move |accepted| {
        runtime.spawn(async move {
            let (mut agent, mut mock) = (accepted.register()?, TcpStream::connect(mock).await?);
            tokio::io::copy_bidirectional(&mut agent, &mut mock).await
        });
    });
    ports
}

#[tokio::test]
async fn a_reload_turns_tls_on_and_changed_files_need_none() {
    let stage = Stage::with(&REDOUBT, "", |node, _| node.plays().is_master = false).await;
    let (dir, authority) = (stage.dir.path(), Authority::new("tests").unwrap());
    let servers = Certificates::load(&authority.equip(dir, "server", &[]).unwrap(), Purpose::Server).unwrap();
    let section = "tls: {ca-cert-file: @/ca.crt, cert-file: @/agent.crt, key-file: @/agent.key}";
    stage.rewrite(&section.replace('@', &dir.display().to_string()), VIP);
    let mut text = std::fs::read_to_string(stage.file()).unwrap();
    let mut fronts = Vec::new();
    for mock in stage.sentinels.iter().chain([&stage.node]) {
        let ports = front(mock.addr, &servers);
        text = text.replace(&mock.addr.to_string(), &ports.addresses()[0].to_string());
        fronts.push(ports);
    }
    std::fs::write(stage.file(), format!("{text}    port: {}\n", stage.node.addr.port())).unwrap();
    stage.hup().await;
    let status = stage.status().await;
    assert!(status.tls.is_none() && status.config_error.unwrap().contains("tls.cert-file: "));

    authority.equip(dir, "agent", &[]).unwrap();
    stage.hup().await;
    let days_left = |status: &Status| Some(status.tls.as_ref()?.cert_expires_in_secs? / DAY.as_secs());
    assert!(days_left(&stage.status().await) > Some(300));
    stage.node.plays().is_master = true;
    stage.until_on().await;

    let renewed = authority.issue_until("agent", &[], SystemTime::now() + 10 * DAY + DAY / 2).unwrap();
    renewed.write(dir, "agent").unwrap();
    until_status(&stage, "the renewal", |status| days_left(status) == Some(10)).await;
    std::fs::write(dir.join("agent.key"), "").unwrap();
    until_status(&stage, "the refusal", |status| status.tls.as_ref().is_some_and(|tls| tls.reload_failed))
        .await;
    assert_eq!(days_left(&stage.status().await), Some(10));
}
