//! The codec against what redis-server 7.0.15 sends, and against arbitrary bytes.
//!
//! The files in `captures/` are single messages that real servers of a cluster on loopback sent to a listener that
//! played a node of it.

use proptest::prelude::*;

use super::*;

const CAPTURES: [(&str, &[u8]); 11] = [
    ("auth-ack", include_bytes!("captures/auth-ack.bin")),
    ("auth-request", include_bytes!("captures/auth-request.bin")),
    ("fail", include_bytes!("captures/fail.bin")),
    ("meet", include_bytes!("captures/meet.bin")),
    ("mfstart", include_bytes!("captures/mfstart.bin")),
    ("ping-gossip", include_bytes!("captures/ping-gossip.bin")),
    ("pong-gossip", include_bytes!("captures/pong-gossip.bin")),
    ("pong-plain", include_bytes!("captures/pong-plain.bin")),
    ("publish", include_bytes!("captures/publish.bin")),
    ("publishshard", include_bytes!("captures/publishshard.bin")),
    ("update", include_bytes!("captures/update.bin")),
];

fn captured(name: &str) -> Message {
    let (_, bytes) = CAPTURES.iter().find(|(known, _)| *known == name).unwrap();
    decode(bytes).unwrap()
}

fn encoded(message: &Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(message, &mut bytes);
    bytes
}

#[test]
fn what_redis_sends_is_written_back_byte_by_byte() {
    for (name, bytes) in CAPTURES {
        assert_eq!(frame_len(bytes, usize::MAX), Ok(Some(bytes.len())), "{name}");
        let message = decode(bytes).unwrap();
        assert!(encoded(&message) == bytes, "{name}: {message:?}");
    }
}

#[test]
fn a_ping_of_redis_tells_of_its_sender_and_of_others() {
    let Message { header, body } = captured("ping-gossip");
    assert!(header.flags.any(Flags::REPLICA) && header.master.is_some());
    assert_eq!(header.bus_port, header.port + 10000);
    assert!(header.ip.is_empty(), "without cluster-announce-ip the receiver looks at the connection");
    assert!(!header.slots.is_empty(), "a replica tells its master's slots");
    let Body::Heartbeat { kind: Heartbeat::Ping, gossip, extensions } = body else { panic!("{body:?}") };
    assert_eq!(gossip.len(), 4);
    assert!(gossip.iter().all(|g| &*g.ip == "127.0.0.1" && g.bus_port == g.port + 10000));
    assert_eq!(extensions, [Extension::Hostname(format!("host-{}.example", header.port).into())]);
}

#[test]
fn other_messages_of_redis_mean_what_they_are_for() {
    assert!(matches!(captured("fail").body, Body::Fail(node) if node != captured("fail").header.sender));
    assert!(captured("auth-request").header.marks.force, "the request was made by CLUSTER FAILOVER");
    assert_eq!(captured("auth-ack").body, Body::Vote);
    assert_eq!(captured("mfstart").body, Body::HandOver);
    let Body::Publish { sharded: false, channel, message } = captured("publish").body else { panic!() };
    assert_eq!((&*channel, &*message), (&b"news"[..], &b"hello"[..]));
    assert!(matches!(captured("publishshard").body, Body::Publish { sharded: true, .. }));
    let Body::Update { slots, config_epoch, .. } = captured("update").body else { panic!() };
    assert!(slots.contains(0) && config_epoch > 0);
}

#[test]
fn a_foreign_protocol_is_noticed_at_its_first_byte() {
    assert_eq!(frame_len(b"GET / HTTP/1.1", 1 << 20), Err(FrameError::Signature));
    assert_eq!(frame_len(b"R", 1 << 20), Ok(None));
    assert_eq!(frame_len(b"RCmb\x00\x00\x00\x10", 1 << 20), Err(FrameError::TooShort(16)));
    assert_eq!(frame_len(b"RCmb\xff\xff\xff\xff", 1 << 20), Err(FrameError::TooLong(u32::MAX)));
}

#[test]
fn names_that_could_forge_a_line_of_the_file_are_taken_for_none() {
    assert_eq!(&*text(b"a\nvars currentEpoch 9\0", is_address_char), "");
    assert_eq!(&*text(b"shard 1", is_name_char), "");
    assert_eq!(&*text(b"a,shard-id=x", is_name_char), "");
    assert_eq!(&*text(b"fe80::1%eth0\0rest", is_address_char), "fe80::1%eth0");
}

#[test]
fn a_length_that_does_not_fit_drops_the_message() {
    let mut bytes = encoded(&captured("fail"));
    bytes.push(0);
    assert_eq!(decode(&bytes), Err(DecodeError::Length(FAIL)));
    let mut bytes = encoded(&captured("ping-gossip"));
    bytes[14] = 0xff; // 65284 entries of gossip
    assert_eq!(decode(&bytes), Err(DecodeError::Length(PING)));
    bytes.truncate(100);
    assert!(decode(&bytes).is_err());
}

#[test]
fn a_message_of_another_version_or_of_nobody_is_dropped() {
    let mut bytes = encoded(&captured("fail"));
    bytes[9] = 2;
    assert_eq!(decode(&bytes), Err(DecodeError::Version(2)));
    bytes[9] = 1;
    bytes[40] = b'!';
    assert_eq!(decode(&bytes), Err(DecodeError::Id));
}

#[test]
fn one_invalid_id_makes_all_gossip_worthless() {
    let mut bytes = encoded(&captured("ping-gossip"));
    bytes[HEADER_LEN + GOSSIP_LEN] = b'!';
    let Body::Heartbeat { gossip, extensions, .. } = decode(&bytes).unwrap().body else { panic!() };
    assert!(gossip.is_empty());
    assert_eq!(extensions.len(), 1);
}

fn node_id() -> impl Strategy<Value = NodeId> {
    any::<u64>().prop_map(|n| NodeId::parse(format!("{n:040x}").as_bytes()).unwrap())
}

fn slots() -> impl Strategy<Value = Arc<SlotSet>> {
    prop::collection::vec(0..16384u16, 0..20).prop_map(|slots| Arc::new(slots.into_iter().collect()))
}

fn name(pattern: &'static str) -> impl Strategy<Value = Text> {
    pattern.prop_map(Text::from)
}

fn gossip() -> impl Strategy<Value = Gossip> {
    (node_id(), any::<(u32, u32, u16, u16, u16, u16)>(), name("[0-9.]{7,15}")).prop_map(
        |(node, (ping_sent_s, pong_received_s, port, other_port, bus_port, flags), ip)| Gossip {
            node,
            ping_sent_s,
            pong_received_s,
            ip,
            port,
            other_port,
            bus_port,
            flags: Flags(flags),
        },
    )
}

fn extension() -> impl Strategy<Value = Extension> {
    prop_oneof![
        name("[a-z.-]{1,40}").prop_map(Extension::Hostname),
        name("[a-z0-9_/]{1,40}").prop_map(Extension::Nodename),
        name("[a-z0-9 ,-]{1,40}").prop_map(Extension::Zone),
        (node_id(), any::<u64>()).prop_map(|(node, ttl_s)| Extension::Forgotten { node, ttl_s }),
        node_id().prop_map(Extension::Shard),
        (any::<bool>(), node_id(), slots()).prop_map(|(importing, peer, slots)| Extension::OpenSlots {
            importing,
            peer,
            slots
        }),
        (10..0x5200u16).prop_map(Extension::Unknown),
    ]
}

fn body() -> impl Strategy<Value = Body> {
    let kind = prop_oneof![Just(Heartbeat::Ping), Just(Heartbeat::Pong), Just(Heartbeat::Meet)];
    let bytes = || prop::collection::vec(any::<u8>(), 0..50);
    let refusal = prop_oneof![
        Just(Refusal::OldEpoch),
        Just(Refusal::AlreadyVoted),
        Just(Refusal::StaleConfig),
        (10..200u8).prop_map(Refusal::Other)
    ];
    prop_oneof![
        (kind, prop::collection::vec(gossip(), 0..5), prop::collection::vec(extension(), 0..4))
            .prop_map(|(kind, gossip, extensions)| Body::Heartbeat { kind, gossip, extensions }),
        node_id().prop_map(Body::Fail),
        (any::<bool>(), bytes(), bytes()).prop_map(|(sharded, channel, message)| Body::Publish {
            sharded,
            channel,
            message
        }),
        Just(Body::VoteRequest),
        Just(Body::Vote),
        (any::<u64>(), refusal).prop_map(|(epoch, reason)| Body::VoteRefused { epoch, reason }),
        (node_id(), any::<u64>(), slots()).prop_map(|(node, config_epoch, slots)| Body::Update {
            node,
            config_epoch,
            slots
        }),
        Just(Body::HandOver),
        Just(Body::InSync(Box::new(Note::parse(insync::sample_note().as_bytes()).unwrap()))),
    ]
}

fn message() -> impl Strategy<Value = Message> {
    let ids = (node_id(), prop::option::of(node_id()));
    (
        ids,
        any::<(u64, u64, u64)>(),
        any::<(u16, u16, u16, u16)>(),
        any::<(bool, bool, bool)>(),
        slots(),
        body(),
    )
        .prop_map(|((sender, master), epochs, ports, (state_ok, paused, force), slots, body)| Message {
            header: Header {
                sender,
                current_epoch: epochs.0,
                config_epoch: epochs.1,
                offset: epochs.2,
                slots,
                master,
                ip: Text::default(),
                port: ports.0,
                other_port: ports.1,
                bus_port: ports.2,
                flags: Flags(ports.3),
                state_ok,
                proof: match (state_ok, paused) {
                    (true, true) => Proof::Given([epochs.0 as u8; PROOF_LEN]),
                    (true, false) => Proof::Withheld,
                    (false, _) => Proof::Unknown,
                },
                marks: Marks {
                    paused,
                    force,
                    extensions: true,
                    light: state_ok,
                    standing: Standing { master_forgot: force, may_differ: state_ok, is_sick: paused },
                    insync: insync::Marks {
                        mode: MODES[usize::from(ports.3 % 4)],
                        speaks: paused,
                        is_member: force,
                        knows_automatic: state_ok,
                        is_automatic: force,
                        is_barred: paused,
                    },
                },
            },
            body,
        })
}

proptest! {
    #[test]
    fn reads_back_what_it_writes(message in message()) {
        let bytes = encoded(&message);
        prop_assert_eq!(frame_len(&bytes, usize::MAX), Ok(Some(bytes.len())));
        prop_assert_eq!(decode(&bytes).unwrap(), message);
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let _ = frame_len(&bytes, 1 << 20);
        let _ = decode(&bytes);
    }

    /// Real messages with a few changed bytes exercise more of the decoder than random bytes do.
    #[test]
    fn damaged_messages_never_panic(
        which in 0..CAPTURES.len(),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..20),
        end in any::<prop::sample::Index>(),
    ) {
        let mut bytes = CAPTURES[which].1.to_vec();
        for (at, value) in changes {
            let at = at.index(bytes.len());
            bytes[at] = value;
        }
        let _ = decode(&bytes);
        let _ = decode(&bytes[..end.index(bytes.len())]);
    }
}
