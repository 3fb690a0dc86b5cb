//! The files of `make release`. The programs of this build stand in for those that it would compile for an old glibc.

use std::path::Path;
use std::process::Command;

use redoubt_harness::scratch::Scratch;

use super::load::Load;
use super::machine::{as_root, programs, sources};
use super::packages::{demo, output_of};
use super::site::Site;
use super::terminal::{commands, section};
use super::trials::on_all;

const DEPLOY: &str = "redoubtctl deploy --yes --packages";
const NODE: &str = "redoubt-node@6379";
/// `pack VERSION COMMANDS` makes a folder with both kinds of packages, of what the commands leave of the unpacked ones.
const TOOLS: &str = r#"mkdir target debs; ln -s /usr/local/src/packages target/debian; ln -s $PWD/target/debian/*.deb debs
    dpkg -i debs/redoubtctl_*.deb
    export REDOUBTCTL_CONFIG=redoubt-hosts REDOUBTCTL_PROBE_TIMEOUT=3s
    redoubtctl init --memory 1gb --mode sentinel --vip 10.0.1.100/24 10.0.0.1 10.0.0.2 10.0.0.3
    pack() {
        mkdir $1
        for name in redoubt redoubtctl; do dpkg-deb -R debs/${name}_*.deb $name; done
        sed -i "s/^Version: .*/Version: $1/" */DEBIAN/control; eval "$2"
        for name in redoubt redoubtctl; do dpkg-deb -Znone -b $name $1; rm -r $name; done
        /usr/local/src/redoubt/packaging/rpm/build $1 $1
    }"#;

fn own_glibc() -> String {
    output_of(Command::new("getconf").arg("GNU_LIBC_VERSION")).trim().replace("glibc ", "")
}

fn make_release(folder: &Path, glibc: &str) -> Command {
    let mut make = Command::new("make");
    make.arg("-C").arg(sources()).args(["release", "COMPRESSION=-Znone"]).arg(format!("GLIBC={glibc}"));
    make.arg(format!("BUILD={}", programs().display())).arg(format!("PACKAGES={}", folder.display()));
    make
}

#[test]
#[ignore = "takes minutes"]
fn with_dpkg_and_with_rpm_and_with_helm_a_release_passes_rpmlint_and_its_tarball_runs_a_failover() {
    let (scratch, glibc) = (Scratch::new(false).unwrap(), own_glibc());
    let folder = scratch.subdir("a release").unwrap();
    let shell = |line: &str| {
        output_of(Command::new("bash").args(["-ec", line]).env("SOURCES", sources()).current_dir(&folder))
    };
    output_of(&mut make_release(&folder, &glibc));
    let refused = make_release(&folder, "2.9").output().unwrap();
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && said.contains("may need only 2.9") && said.contains("@GLIBC_"),
        "{said}"
    );

    let checked = shell("sha256sum --check SHA256SUMS");
    let counts = [".deb:", ".rpm:", ".tar.gz:", ".tgz:"].map(|ending| checked.matches(ending).count());
    assert_eq!(counts, [5, 4, 1, 1], "{checked}");
    let depends = shell("dpkg-deb --field redoubt_*.deb Depends");
    assert!(depends.contains(&format!("libc6 (>= {glibc})")) && depends.contains(" | libgcc1 "), "{depends}");
    shell(r#"rpmlint --config "$SOURCES/packaging/rpm/rpmlint.toml" *.rpm"#);

    let text = section("docs/installing.md", "From the tarball");
    let unpack =
        Vec::from_iter(commands(&text)).join(" && ").replace("sudo ", "").replace("/usr/local", "..");
    shell(&unpack);
    demo(&scratch.path().join("bin"));
}

#[test]
fn a_program_with_a_library_path_is_not_released() {
    let scratch = Scratch::new(false).unwrap();
    let (build, folder) = (scratch.subdir("programs").unwrap(), scratch.subdir("release").unwrap());
    // The linker records the path as RPATH with the first option, and as RUNPATH with the second.
    for tags in ["--disable-new-dtags", "--enable-new-dtags"] {
        let compile = format!(
            "for name in redoubt-node redoubt-sentinel redoubt-vip-hook redoubtctl redoubt-proxy redoubt-lab; do
                echo 'int main(void) {{ return 0; }}' | cc -x c -o $name -Wl,{tags},-rpath,/builder/lib -
            done"
        );
        output_of(Command::new("sh").args(["-ec", &compile]).current_dir(&build));
        let mut release = Command::new(sources().join("packaging/release/build"));
        let refused = release.args([&build, &folder]).args(["-Znone", &own_glibc()]).output().unwrap();
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && said.contains("looks for libraries in /builder/lib"), "{said}");
        assert_eq!(folder.read_dir().unwrap().count(), 0);
    }
}

/// The first host keeps dpkg, and the other two have only rpm.
#[test]
#[ignore = "takes minutes"]
fn with_booted_systemd_and_with_dpkg_and_with_sshd_and_with_rpm_and_with_helm_rpms_come_and_go() {
    as_root(
        "release::with_booted_systemd_and_with_dpkg_and_with_sshd_and_with_rpm_and_with_helm_rpms_come_and_go",
        async || {
            let mut site = Site::boot(3).await;
            output_of(&mut make_release(&site.scratch.path().join("packages"), &own_glibc()));
            for host in &mut site.terminals[1..3] {
                host.run(
                    "/usr/local/src/redoubt/tests/systemd/become-rpm-host /usr/local/src/packages/*.rpm",
                )
                .await;
            }
            site.desk(TOOLS).await;
            site.refuses(&format!("{DEPLOY} debs"), "10.0.0.2 needs RPMs for").await;
            site.desk(&format!("{DEPLOY} target/debian")).await;
            site.matches().await;
            let load = Load::start(&site, &["10.0.1.100:6379"], [0; 3]);
            fail_to_upgrade(&mut site).await;

            let before = site.machines[1].show(NODE, "MainPID");
            site.desk(&format!("pack 9.1; {DEPLOY} 9.1")).await;
            site.terminals[1].run("rpm --verify redoubt-9.1 redoubtctl-9.1").await;
            assert_ne!(site.machines[1].show(NODE, "MainPID"), before);

            site.terminals[1].run("rpm --erase redoubt redoubtctl; ls /var/lib/redoubt/node-6379/* /etc/redoubt/node-6379.conf").await;
            assert_eq!(site.machines[1].show(NODE, "MainPID"), "0");
            load.stop();
            site.terminals[0].run("dpkg --remove redoubt").await;
            site.power_off(2);
            for host in 0..2 {
                another_program_uses_the_virtual_ip(&mut site, host).await;
            }
        },
    );
}

async fn another_program_uses_the_virtual_ip(site: &mut Site, host: usize) {
    site.terminals[host].run("ip address add 10.0.1.100/32 dev lo").await;
    site.terminals[3].repeat("ip neighbour flush all; timeout 5 bash -c ': </dev/tcp/10.0.1.100/22'").await;
    site.terminals[host].run("ip address delete 10.0.1.100/32 dev lo").await;
}

async fn fail_to_upgrade(site: &mut Site) {
    let state = "cksum /usr/bin/redoubt*; rpm -qa | sort";
    let (before, upgrade) = (on_all(site, state).await, format!("{DEPLOY} 9.0"));
    // This node passes every trial outside of its unit.
    site.desk(r##"pack 9.0 'printf "#!/bin/sh\ntest -w /usr\n" >redoubt/usr/bin/redoubt-node'"##).await;
    site.terminals[1].run("rm /var/lib/redoubt-rpms/*").await;
    site.refuses(&upgrade, "Copy the installed RPMs").await;
    site.terminals[1].run("cp /usr/local/src/packages/*.rpm /var/lib/redoubt-rpms").await;
    site.refuses(&upgrade, "old files and programs again").await;
    assert_eq!(on_all(site, state).await, before);
    site.terminals[3].repeat("redoubtctl status --strict").await;
}
