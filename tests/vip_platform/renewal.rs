//! Renewals by packets: they leave the firewall alone, and no delay makes them outlast their proof.

use redoubt_vip_hook::platform::netlink::{Connection, Family};

use super::lease::sleep_past;
use super::*;

/// A lease that no busy machine lets lapse between two renewals.
const STEADY_LEASE: Duration = Duration::from_secs(3);

/// Renews both addresses until that has gone on for longer than their lease without any change to the firewall.
fn renew_until_quiet(platform: &mut Platform) {
    const NFTABLES_EVENTS: u32 = 1 << 6;
    let mut changes = Connection::open(Family::Netfilter, NFTABLES_EVENTS).unwrap();
    let mut changed = None;
    until("the leases go on without transactions", || {
        for address in [vip(), vip6()] {
            platform.hold(&address, clock::now() + STEADY_LEASE).unwrap();
        }
        while changes.receive() != Ok(None) {
            changed = Some(Instant::now());
        }
        std::thread::sleep(ms(100));
        changed.expect("the first lease takes a transaction").elapsed() > STEADY_LEASE
    });
}

fn warns_of_transactions(platform: &Platform) -> bool {
    let Fence::Kernel { shortcomings } = platform.fence(LEASE) else { panic!("there is no fence") };
    shortcomings.iter().any(|text| text.contains("audit log") && text.contains("ip link set lo up"))
}

#[test]
fn with_netns_renewals_change_no_ruleset_and_end_by_themselves() {
    isolated("renewal::with_netns_renewals_change_no_ruleset_and_end_by_themselves", || {
        let net = Net::new(2).unwrap();
        let (a, b) = (net.host(0), net.host(1));
        echo(a, 7);
        on(a, vec![vip(), vip6()], async |platform| {
            renew_until_quiet(platform);
            let end = Instant::now() + STEADY_LEASE;
            assert!(!warns_of_transactions(platform));
            for address in [vip(), vip6()] {
                assert_all_answered(b, SocketAddr::new(address.address, 7), ms(5));
            }
            // The addresses stay, so that only the fence can silence them.
            run_batch(
                a,
                "address change 10.0.0.100/32 dev eth0\naddress change fd00::100/128 dev eth0 nodad\n",
            );
            sleep_past(end);
            for (asker, address) in [(a, vip()), (a, vip6()), (b, vip()), (b, vip6())] {
                assert!(answered(asker, SocketAddr::new(address.address, 7), ms(5), ms(20)).is_empty());
            }
        });
    });
}

#[test]
fn with_netns_a_late_packet_renews_nothing_and_none_opens_a_closed_fence() {
    isolated("renewal::with_netns_a_late_packet_renews_nothing_and_none_opens_a_closed_fence", || {
        let net = Net::new(2).unwrap();
        let (a, b) = (net.host(0), net.host(1));
        run_batch(a, "address add 10.0.0.100/32 dev eth0\naddress add fd00::100/128 dev eth0 nodad\n");
        for address in [vip().address, vip6().address] {
            let prober = b.prober(address, ms(2));
            // Stands for an agent that is stopped, or a packet that waits, for `delay` between the two steps.
            let renews = |kernel: &mut fence::Kernel, delay: Duration| {
                let (renewer, mut ticket) = (kernel.renewer().unwrap(), None);
                until("a ticket is issued", || {
                    ticket = renewer.ticket(address, clock::now() + 3 * STEADY_LEASE, Duration::ZERO);
                    ticket.is_some()
                });
                std::thread::sleep(delay);
                renewer.redeem(ticket.unwrap()).is_some()
            };
            a.run(|| {
                let kernel = &mut fence::Kernel::open().unwrap();
                kernel.install(&[INTERFACE], &[address]).unwrap();
                kernel.open_until(address, clock::now() + LONG_LEASE).unwrap();
                until("a prompt packet renews the lease", || renews(kernel, Duration::ZERO));
                prober.wait_for(LIMIT, |_| true).expect("the address answers");

                kernel.close(address).unwrap();
                let closed = Instant::now();
                assert!(!renews(kernel, Duration::ZERO) && prober.is_silent_since(closed));

                kernel.open_until(address, clock::now() + LEASE).unwrap();
                let end = Instant::now() + LEASE;
                assert!(!renews(kernel, ms(40)) && prober.is_silent_since(end + GRANULARITY));
            });
        }
    });
}

#[test]
fn with_netns_transactions_keep_the_lease_while_no_packet_passes() {
    isolated("renewal::with_netns_transactions_keep_the_lease_while_no_packet_passes", || {
        let net = Net::new(2).unwrap();
        let (a, b) = (net.host(0), net.host(1));
        on(a, vec![vip()], async |platform| {
            for (state, warns) in [("down", true), ("up", false)] {
                a.ip(&["link", "set", "lo", state]).unwrap();
                until(&format!("the warning fits a loopback interface that is {state}"), || {
                    platform.hold(&vip(), clock::now() + STEADY_LEASE).unwrap();
                    warns_of_transactions(platform) == warns
                });
                b.prober(vip().address, ms(2)).wait_for(LIMIT, |_| true).expect("the address answers");
            }
        });
    });
}

#[test]
fn with_netns_and_nftables_renewals_go_on_in_a_firewall_that_was_saved_and_loaded() {
    isolated(
        "renewal::with_netns_and_nftables_renewals_go_on_in_a_firewall_that_was_saved_and_loaded",
        || {
            let net = Net::new(1).unwrap();
            let a = net.host(0);
            on(a, vec![vip()], async |platform| {
                for lease in [STEADY_LEASE, STEADY_LEASE, 2 * STEADY_LEASE, 2 * STEADY_LEASE] {
                    platform.hold(&vip(), clock::now() + lease).unwrap();
                }
            });
            let again = r#"PATH=$PATH:/usr/sbin; saved=$(nft list ruleset); echo "$saved"; nft flush ruleset; nft "$saved""#;
            let ran = a.command("sh").args(["-ec", again]).output().unwrap();
            let saved = String::from_utf8_lossy(&ran.stdout);
            assert!(
                ran.status.success() && saved.contains("update @live4"),
                "{saved}{}",
                String::from_utf8_lossy(&ran.stderr)
            );
            on(a, vec![vip(), vip6()], async |platform| renew_until_quiet(platform));
        },
    );
}

#[test]
fn with_netns_and_nftables_no_flush_leaves_an_address_without_its_fence() {
    isolated("renewal::with_netns_and_nftables_no_flush_leaves_an_address_without_its_fence", || {
        let net = Net::new(1).unwrap();
        let a = net.host(0);
        let nft = |words: &str| {
            let ran =
                a.command("sh").args(["-c", &format!("PATH=$PATH:/usr/sbin; nft {words}")]).output().unwrap();
            assert!(ran.status.success(), "{ran:?}");
            String::from_utf8(ran.stdout).unwrap()
        };
        on(a, vec![vip()], async |platform| {
            let rules = || nft("list ruleset").matches("@guarded").count();
            let all = rules();
            for flush in ["flush ruleset", "flush table netdev redoubt_vip", "flush table arp redoubt_vip"] {
                let mut hold = || platform.hold(&vip(), clock::now() + STEADY_LEASE).unwrap();
                hold();
                nft(flush);
                until("the rules are back", || {
                    hold();
                    std::thread::sleep(ms(50));
                    rules() == all
                });
                state_becomes(platform, true, true).await;

                platform.suspend(&vip()).unwrap();
                assert!(
                    !platform.state(&vip()).unwrap().present,
                    "a flush would let it answer, also without an agent"
                );
                state_becomes(platform, true, false).await;
                nft(flush);
            }
            platform.hold(&vip(), clock::now() + LONG_LEASE).unwrap();
            nft("delete table arp redoubt_vip");
            platform.suspend(&vip()).unwrap();
            assert!(!nft("list set netdev redoubt_vip live4").contains("10.0.0.100"));
        });
    });
}
