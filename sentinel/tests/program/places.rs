//! Tests of a Sentinel's admission: the places beyond `maxclients`, and the deadline for authentication.

use crate::program::start;
use crate::support::{Client, wait_for};

const FULL: &str = "ERR max number of clients reached";

/// Connects a client within `maxclients`, waiting until the earlier clients have left.
fn application(port: u16) -> Client {
    let mut client = None;
    wait_for("an ordinary place", || {
        client = Client::connect(port);
        client.as_mut().is_some_and(|client| client.say("PING") == "PONG")
    });
    client.unwrap()
}

#[test]
fn a_full_sentinel_has_room_for_sentinels_and_administrators_only() {
    let (s, _dir) = start("maxclients 1\nuser app on >pw +client +info +sentinel|masters\n");
    let mut application = application(s.port);
    let connect = || Client::connect(s.port).unwrap();
    for line in ["PING", "SENTINEL MASTERS", "SENTINEL GET-MASTER-ADDR-BY-NAME m", "SUBSCRIBE +odown", "NOPE"]
    {
        let mut client = connect();
        assert!(client.say("INFO server").starts_with("# Server"));
        assert_eq!([client.say(line), client.say("PING")], [FULL, ""], "{line}");
    }
    let (mut peer, mut administrator, mut impostor) = (connect(), connect(), connect());
    assert_eq!(peer.say("CLIENT SETNAME sentinel-1-cmd"), "OK");
    assert_eq!(administrator.say("SENTINEL MYID").len(), 40);
    assert_eq!([impostor.say("AUTH app pw"), impostor.say("CLIENT SETNAME sentinel-2-cmd")], ["OK", "OK"]);
    assert_eq!(impostor.receive().unwrap().error_text(), Some(FULL.as_bytes()), "its time is up");
    assert_eq!([peer.say("PING"), administrator.say("PING"), application.say("PING")], ["PONG"; 3]);
}

#[test]
fn a_silent_client_loses_its_reserved_place_to_a_newer_one() {
    let (s, _dir) = start("maxclients 1\nmaxclients-reserved 1\n");
    let _application = application(s.port);
    let [mut silent, mut peer] = [(); 2].map(|()| Client::connect(s.port).unwrap());
    assert_eq!(peer.say("CLIENT SETNAME sentinel-1-cmd"), "OK");
    assert_eq!(silent.receive().unwrap().error_text(), Some(FULL.as_bytes()));
    assert_eq!(Client::connect(s.port).unwrap().say("CLIENT SETNAME sentinel-2-cmd"), FULL);
}

#[test]
fn a_client_that_never_authenticates_is_closed() {
    let (s, _dir) = start("requirepass pw\nunauthenticated-timeout 2\n");
    let mut known = Client::connect(s.port).unwrap();
    assert_eq!(known.say("AUTH pw"), "OK");
    let mut stranger = Client::connect(s.port).unwrap();
    wait_for("the end of the connection, although it is busy", || stranger.say("PING").is_empty());
    assert_eq!(known.say("PING"), "PONG");
}
