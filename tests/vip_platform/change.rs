//! Changes while an address is held: its interface is down for a while, and netlink events are lost.

use redoubt_vip_hook::platform::addresses::Addresses;
use redoubt_vip_hook::platform::fence::Kernel;
use redoubt_vip_hook::platform::netlink::{Connection, Family};

use super::*;

/// Renews the addresses every 20 ms for `time`, as far as they can be renewed.
async fn renew(platform: &mut Platform, addresses: &[VirtualAddress], time: Duration) {
    let start = Instant::now();
    while start.elapsed() < time {
        for address in addresses {
            if let Err(error) = platform.hold(address, clock::now() + LEASE) {
                println!("{error}");
            }
        }
        tokio::time::sleep(ms(20)).await;
    }
}

#[test]
fn with_netns_a_held_address_answers_again_when_its_interface_was_down() {
    isolated("change::with_netns_a_held_address_answers_again_when_its_interface_was_down", || {
        let net = Net::new(2).unwrap();
        let (a, b) = (net.host(0), net.host(1));
        echo(a, 7);
        let both = [vip(), vip6()];
        on(a, both.to_vec(), async |platform| {
            renew(platform, &both, ms(100)).await;
            // When the interface goes down, the kernel removes its IPv6 addresses and its IPv4 routes.
            a.ip(&["link", "set", INTERFACE, "down"]).unwrap();
            renew(platform, &both, ms(200)).await;
            a.ip(&["link", "set", INTERFACE, "up"]).unwrap();
            a.ip(&["address", "replace", "fd00::1/64", "dev", INTERFACE, "nodad"]).unwrap();
            let probers = both.each_ref().map(|address| b.prober(address.address, ms(5)));
            let deadline = Instant::now() + LIMIT;
            while probers.iter().any(|prober| prober.last().is_none()) {
                assert!(Instant::now() < deadline, "both answer who asks where they are");
                renew(platform, &both, ms(20)).await;
            }
            for address in &both {
                platform.hold(address, clock::now() + LONG_LEASE).unwrap();
                let to = SocketAddr::new(address.address, 7);
                until(&format!("{to} answers packets"), || !answered(b, to, ms(10), ms(100)).is_empty());
            }
        });
    });
}

#[test]
fn with_netns_news_that_was_lost_is_not_replaced_by_older_news() {
    isolated("change::with_netns_news_that_was_lost_is_not_replaced_by_older_news", || {
        let net = Net::new(1).unwrap();
        let a = net.host(0);
        on(a, vec![vip()], async |platform| {
            platform.hold(&vip(), clock::now() + Duration::from_secs(60)).unwrap();
            state_becomes(platform, true, true).await;
            // The removal event fits into the socket's buffer; the event that adds the address again does not.
            let mut batch = format!("address del 10.0.0.100/32 dev {INTERFACE}\n");
            for number in 0..4000 {
                let address = format!("10.1.{}.{}/32", number / 250, number % 250 + 1);
                batch += &format!(
                    "address add {address} dev {INTERFACE}\naddress del {address} dev {INTERFACE}\n"
                );
            }
            run_batch(a, &batch);
            let interface = nix::net::if_::if_nametoindex(INTERFACE).unwrap();
            let connection = Connection::open(Family::Route, 0).unwrap();
            Addresses::open(connection).add(&vip(), interface, 60).unwrap();
            assert!(platform.state(&vip()).unwrap().present, "it is there");
            platform.hold(&vip(), clock::now() + LEASE).unwrap();
        });
    });
}

#[test]
fn with_netns_a_client_that_comes_between_two_holders_is_refused_and_not_left_waiting() {
    isolated(
        "change::with_netns_a_client_that_comes_between_two_holders_is_refused_and_not_left_waiting",
        || {
            let net = Net::new(2).unwrap();
            let (a, b) = (net.host(0), net.host(1));
            let listener = a.run(|| std::net::TcpListener::bind(("::", 7)).unwrap());
            for address in [vip(), vip6()] {
                let to = SocketAddr::new(address.address, 7);
                let connect =
                    || b.run(|| std::net::TcpStream::connect_timeout(&to, LIMIT).map_err(|e| e.kind()));
                on(a, vec![address.clone()], async |platform| {
                    for _ in 0..2 {
                        platform.hold(&address, clock::now() + LONG_LEASE).unwrap();
                        let mut waiting = connect().unwrap();
                        let _served = listener.accept().unwrap();
                        platform.release(&address).unwrap();
                        assert_eq!(connect().unwrap_err(), std::io::ErrorKind::ConnectionRefused);
                        waiting.set_read_timeout(Some(LIMIT)).unwrap();
                        let end = std::io::Read::read(&mut waiting, &mut [0]).unwrap_err();
                        assert_eq!(end.kind(), std::io::ErrorKind::ConnectionReset);
                    }
                });
            }
        },
    );
}

#[test]
fn with_netns_connections_outlast_a_suspension_and_are_reset_by_a_release_after_it() {
    isolated(
        "change::with_netns_connections_outlast_a_suspension_and_are_reset_by_a_release_after_it",
        || {
            let net = Net::new(2).unwrap();
            let (a, b) = (net.host(0), net.host(1));
            let listener = a.run(|| std::net::TcpListener::bind(("::", 7)).unwrap());
            for address in [vip(), vip6()] {
                on(a, vec![address.clone()], async |platform| {
                    platform.hold(&address, clock::now() + LONG_LEASE).unwrap();
                    let mut client = b.run(|| std::net::TcpStream::connect((address.address, 7)).unwrap());
                    client.set_read_timeout(Some(LIMIT)).unwrap();
                    let (mut served, _) = listener.accept().unwrap();

                    platform.suspend(&address).unwrap();
                    let to = SocketAddr::new(address.address, 7);
                    let attempt = b.run(|| std::net::TcpStream::connect_timeout(&to, ms(200)));
                    assert_eq!(attempt.unwrap_err().kind(), std::io::ErrorKind::TimedOut);
                    std::io::Write::write_all(&mut served, b"x").unwrap();
                    platform.hold(&address, clock::now() + LONG_LEASE).unwrap();
                    std::io::Read::read_exact(&mut client, &mut [0]).unwrap();

                    platform.suspend(&address).unwrap();
                    platform.release(&address).unwrap();
                    assert!(!platform.state(&address).unwrap().present);
                    let end = std::io::Read::read(&mut client, &mut [0]).unwrap_err();
                    assert_eq!(end.kind(), std::io::ErrorKind::ConnectionReset);
                });
            }
        },
    );
}

#[test]
fn with_netns_an_address_that_is_drained_serves_its_connections_and_refuses_new_ones() {
    isolated(
        "change::with_netns_an_address_that_is_drained_serves_its_connections_and_refuses_new_ones",
        || {
            let net = Net::new(2).unwrap();
            let (a, b) = (net.host(0), net.host(1));
            let listener = a.run(|| std::net::TcpListener::bind(("::", 7)).unwrap());
            for address in [vip(), vip6()] {
                let to = SocketAddr::new(address.address, 7);
                let connect =
                    || b.run(|| std::net::TcpStream::connect_timeout(&to, LIMIT).map_err(|e| e.kind()));
                on(a, vec![address.clone()], async |platform| {
                    platform.hold(&address, clock::now() + LONG_LEASE).unwrap();
                    let mut client = connect().unwrap();
                    let (mut served, _) = listener.accept().unwrap();
                    Kernel::open().unwrap().refuse_connections(address.address, LONG_LEASE).unwrap();
                    assert_eq!(connect().unwrap_err(), std::io::ErrorKind::ConnectionRefused);
                    std::io::Write::write_all(&mut client, b"x").unwrap();
                    served.set_read_timeout(Some(LIMIT)).unwrap();
                    std::io::Read::read_exact(&mut served, &mut [0]).unwrap();
                    // The wait ends although the connection does not.
                    platform.drain(&address);
                    platform.release(&address).unwrap();
                });
            }
        },
    );
}
