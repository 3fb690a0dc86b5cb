//! Tests with certificates as OpenSSL makes them, and of handshakes between them.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::time::{Duration, SystemTime};

use tempfile::TempDir;

use super::authority::Authority;
use super::renewal::Watcher;
use super::*;

/// A folder in which OpenSSL makes files.
struct Files(TempDir);

impl Files {
    /// A folder with the authority `ca`.
    fn new() -> Files {
        let files = Files(tempfile::tempdir().unwrap());
        files.self_signed("ca");
        files
    }

    fn openssl(&self, line: &str) {
        let done = Command::new("openssl").args(line.split(' ')).current_dir(&self.0).output().unwrap();
        assert!(done.status.success(), "{line}: {}", String::from_utf8_lossy(&done.stderr));
    }

    fn self_signed(&self, name: &str) {
        self.openssl(&format!(
            "req -x509 -newkey rsa:2048 -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt"
        ));
    }

    /// Issues a certificate with these lines of extensions. Without any, OpenSSL 3.0 makes one of version 1.
    fn issue(&self, name: &str, issuer: &str, key: &str, extensions: &str) {
        self.issue_for(name, name, issuer, key, extensions);
    }

    /// Issues the files `name` for a holder with another common name.
    fn issue_for(&self, name: &str, holder: &str, issuer: &str, key: &str, extensions: &str) {
        self.openssl(&format!(
            "req -newkey {key} -nodes -subj /CN={holder} -keyout {name}.key -out {name}.csr"
        ));
        self.write("extensions", extensions);
        let with = if extensions.is_empty() { "" } else { " -extfile extensions" };
        self.openssl(&format!(
            "x509 -req -in {name}.csr -CA {issuer}.crt -CAkey {issuer}.key -set_serial 171 -out {name}.crt{with}"
        ));
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::write(self.0.path().join(name), bytes).unwrap();
    }

    /// The settings of a program with the certificate `name` that trusts `ca`, changed by `directives`.
    fn settings(&self, name: &str, directives: &[(&str, &str)]) -> Settings {
        let (certificate, key) = (format!("{name}.crt"), format!("{name}.key"));
        let usual =
            [("tls-cert-file", &*certificate), ("tls-key-file", &*key), ("tls-ca-cert-file", "ca.crt")];
        let mut settings = Settings::default();
        for (directive, value) in usual.iter().chain(directives) {
            let is_path = (directive.ends_with("-file") || directive.ends_with("-dir")) && !value.is_empty();
            let value =
                if is_path { self.0.path().join(value).display().to_string() } else { value.to_string() };
            settings.set(directive, value.as_bytes()).unwrap();
        }
        settings
    }

    fn refusal(&self, name: &str, directives: &[(&str, &str)]) -> String {
        Checked::read(&self.settings(name, directives), Purpose::Member).unwrap_err().to_string()
    }
}

const EC: &str = "ec -pkeyopt ec_paramgen_curve:prime256v1";

/// Loaded certificates whose files no thread watches.
fn unwatched(settings: &Settings, purpose: Purpose) -> Certificates {
    let loaded = Some(Arc::new(Checked::read(settings, purpose).unwrap().0));
    Certificates(Arc::new(Mutex::new(State { loaded, reload_error: None, is_watched: true })))
}

/// Connects a client to a server, and sends a byte each way. Returns the client's certificate, or the errors of server and client.
fn meet(
    server: &Settings,
    audience: Audience,
    client: &Settings,
) -> Result<Option<Certificate>, [String; 2]> {
    let server = unwatched(server, Purpose::Server).accept(audience).unwrap();
    let client = unwatched(client, Purpose::Client).connect([127, 0, 0, 1].into()).unwrap();
    let talk = |mut session: Session, mut socket: &UnixStream| {
        let mut run = || {
            session.handshake(&mut socket)?;
            session.write(&mut socket, &[io::IoSlice::new(b"+")])?;
            assert_eq!(session.read(&mut socket, &mut [0])?, 1);
            io::Result::Ok(session.peer_certificate())
        };
        run().map_err(|error| error.to_string())
    };
    let (one, other) = UnixStream::pair().unwrap();
    std::thread::scope(|scope| {
        let client = scope.spawn(|| talk(client, &other));
        match (talk(server, &one), client.join().unwrap()) {
            (Ok(certificate), Ok(_)) => Ok(certificate),
            (server, client) => Err([server, client].map(|side| side.err().unwrap_or_default())),
        }
    })
}

#[test]
#[ignore = "needs openssl: tests/run --full"]
fn with_openssl_the_certificates_that_people_have_work_as_they_are() {
    let files = Files::new();
    files.issue("bare", "ca", "rsa:2048", "");
    files.issue("marked", "ca", EC, "basicConstraints=critical,CA:true");
    files.issue(
        "modern",
        "ca",
        "ed25519",
        "subjectAltName=DNS:other.example\nextendedKeyUsage=serverAuth,clientAuth",
    );
    for (name, extensions) in [("bare-below", ""), ("modern-below", "keyUsage=digitalSignature")] {
        files.issue(name, "marked", "ec -pkeyopt ec_paramgen_curve:secp384r1", extensions);
        let chain = files.read(&format!("{name}.crt")) + &files.read("marked.crt");
        files.write(&format!("{name}.crt"), chain);
    }
    // Test one file with both key and certificate, saved on Windows, with a description before them.
    let all = format!("\u{feff}Bag Attributes\n{}{}", files.read("bare.key"), files.read("bare.crt"));
    ["all.crt", "all.key"].iter().for_each(|name| files.write(name, all.replace('\n', "\r\n")));
    for name in ["ca", "bare", "marked", "modern", "bare-below", "modern-below", "all"] {
        for version in ["TLSv1.2", "TLSv1.3"] {
            let settings = files.settings(name, &[("tls-protocols", version)]);
            assert!(meet(&settings, Audience::Members, &settings).expect(name).is_some());
        }
    }
    let by_folder = files.settings("bare", &[("tls-ca-cert-file", ""), ("tls-ca-cert-dir", ".")]);
    assert_eq!(meet(&by_folder, Audience::Members, &by_folder).unwrap().unwrap().serial, "AB");
}

#[test]
#[ignore = "needs openssl: tests/run --full"]
fn with_openssl_under_our_own_authority_a_peer_cannot_avoid_webpki() {
    let (files, authority) = (Files::new(), Authority::new("ours").unwrap());
    files.issue("foreign", "ca", EC, "basicConstraints=critical,CA:true");
    files.write("both.crt", files.read("ca.crt") + &authority.certificate());
    files.write("ca.crt", authority.certificate());
    files.write("ca.key", authority.key());
    files.issue("modern", "ca", EC, "basicConstraints=CA:FALSE");
    files.issue("marked", "ca", EC, "basicConstraints=critical,CA:true");
    let reopened = Authority::open(&authority.certificate(), &authority.key()).unwrap();
    reopened.issue("server", &[]).unwrap().write(files.0.path(), "server").unwrap();
    let visit = |client, trusted| {
        let server = files.settings("server", &[("tls-ca-cert-file", trusted)]);
        meet(&server, Audience::Members, &files.settings(client, &[]))
    };
    visit("modern", "ca.crt").unwrap();
    assert!(visit("marked", "ca.crt").unwrap_err()[0].contains("basicConstraints=CA:FALSE"));
    assert!(!visit("foreign", "ca.crt").unwrap_err()[0].contains("basicConstraints"));
    visit("foreign", "both.crt").unwrap();
}

#[test]
#[ignore = "needs openssl: tests/run --full"]
fn with_openssl_an_authority_signs_what_its_limits_allow_and_nothing_else() {
    const MEMBER: &str = "member.redoubt.internal";
    let files = Files::new();
    files.issue(MEMBER, "ca", EC, "");
    let limit = |names: &str| format!("nameConstraints=critical,{names}");
    let san = |names: &str| format!("subjectAltName=DNS:{MEMBER},{names}");
    let (none, policy) = (String::new, || String::from("certificatePolicies=critical,1.2.3.4"));
    let unit = |name: &str| limit(&format!("permitted;dirName:unit\n[unit]\nCN={name}"));
    let cases = [
        (limit("permitted;DNS:redoubt.internal"), MEMBER, none(), ""),
        (limit("permitted;DNS:apps.example"), MEMBER, none(), "nameConstraints"),
        (limit("permitted;DNS:doubt.internal"), "a", san("IP:10.0.0.1"), "nameConstraints"),
        (limit("permitted;DNS:apps.example"), "member", none(), "nameConstraints"),
        (limit(&format!("excluded;DNS:{MEMBER}")), MEMBER, none(), "nameConstraints"),
        (limit(&format!("excluded;DNS:{MEMBER}")), "*.redoubt.internal", none(), "nameConstraints"),
        (limit("permitted;IP:10.0.0.0/255.0.0.0"), "a", san("IP:10.0.0.1"), ""),
        (limit("permitted;IP:10.0.0.0/255.0.0.0"), "a", san("IP:11.0.0.1"), "nameConstraints"),
        (limit("permitted;URI:apps.example"), "a", san("URI:spiffe://apps.example/a"), ""),
        (
            limit("permitted;URI:apps.example"),
            "a",
            san("URI:spiffe://apps.example@other/a"),
            "nameConstraints",
        ),
        (limit("permitted;email:.example"), "a", san("email:ann@apps.example"), ""),
        (limit("excluded;email:apps.example"), "a", san("email:ann@apps.example"), "nameConstraints"),
        (unit("MEMBER"), "member", none(), ""),
        (unit("other"), "member", none(), "nameConstraints"),
        (policy(), MEMBER, none(), ""),
        (none(), MEMBER, policy(), ""),
        ("keyUsage=critical,digitalSignature".into(), MEMBER, none(), "keyCertSign"),
        (none(), MEMBER, "keyUsage=critical,cRLSign".into(), "keyUsage"),
    ];
    let server = files.settings(MEMBER, &[("tls-expected-peer-name", &format!("{MEMBER} member"))]);
    for (of_authority, name, of_leaf, cause) in cases {
        files.issue("middle", "ca", EC, &format!("basicConstraints=critical,CA:true\n{of_authority}"));
        // webpki reads the first form of the leaf, and not the second.
        for form in ["", "policyConstraints=critical,inhibitPolicyMapping:9"] {
            files.issue_for(
                "leaf",
                name,
                "middle",
                EC,
                &format!("basicConstraints=CA:false\n{form}\n{of_leaf}"),
            );
            files.write("leaf.crt", files.read("leaf.crt") + &files.read("middle.crt"));
            let met = meet(&server, Audience::Members, &files.settings("leaf", &[]));
            let refusal = met.err().map_or(String::new(), |[of_server, _]| of_server);
            assert!(
                refusal.contains(cause) && refusal.is_empty() == cause.is_empty(),
                "{of_authority}; {name}; {of_leaf}; {form}: {refusal}"
            );
        }
    }
}

#[test]
#[ignore = "needs openssl: tests/run --full"]
fn with_openssl_a_peer_that_is_marked_as_an_authority_keeps_to_the_limits_on_its_name() {
    let files = Files::new();
    files.issue("server", "ca", EC, "");
    files.issue("middle", "ca", EC, "basicConstraints=CA:true\nnameConstraints=permitted;DNS:apps.example");
    for (name, is_permitted) in [("a.apps.example", true), ("a.other.example", false)] {
        files.issue_for("leaf", name, "middle", EC, "basicConstraints=CA:true");
        files.write("leaf.crt", files.read("leaf.crt") + &files.read("middle.crt"));
        let met = meet(&files.settings("server", &[]), Audience::Members, &files.settings("leaf", &[]));
        assert_eq!(met.is_ok(), is_permitted, "{name}");
    }
}

#[test]
#[ignore = "needs openssl: tests/run --full"]
fn with_openssl_a_chain_holds_while_an_authority_is_renewed() {
    let files = Files::new();
    files.issue("server", "ca", EC, "");
    files.issue("middle", "ca", EC, "basicConstraints=CA:true,pathlen:0");
    files.openssl(
        "x509 -req -in middle.csr -CA ca.crt -CAkey ca.key -extfile extensions -days -1 -out expired.crt",
    );
    files.issue_for("next", "middle", "middle", EC, "basicConstraints=CA:true");
    files.issue_for("new", "ca", "ca", EC, "basicConstraints=CA:true");
    files.openssl("x509 -req -in new.csr -key new.key -extfile extensions -out new-root.crt");
    files.openssl("x509 -req -in middle.csr -CA next.crt -CAkey next.key -extfile extensions -out back.crt");
    for (issuer, sent) in [
        ("next", &["next", "middle"][..]),
        ("next", &["next", "back", "middle"]),
        ("middle", &["expired", "middle"]),
        ("new", &["new-root", "new"]),
    ] {
        for form in ["basicConstraints=CA:false", "certificatePolicies=critical,1.2.3.4"] {
            files.issue("leaf", issuer, EC, form);
            let chain = ["leaf"].iter().chain(sent).map(|name| files.read(&format!("{name}.crt")));
            files.write("leaf.crt", String::from_iter(chain));
            let met = meet(&files.settings("server", &[]), Audience::Members, &files.settings("leaf", &[]));
            assert!(met.is_ok(), "{sent:?}, {form}: {met:?}");
        }
    }
}

#[test]
#[ignore = "needs openssl: tests/run --full"]
fn with_openssl_an_authoritys_next_key_needs_a_strong_signature_and_readable_uses() {
    let files = Files::new();
    files.issue("server", "ca", EC, "");
    files.issue_for("next", "ca", "ca", EC, "basicConstraints=CA:true");
    files.issue("leaf", "next", EC, "basicConstraints=CA:false");
    let leaf = files.read("leaf.crt");
    for (digest, uses, holds) in
        [("sha256", "", true), ("sha1", "", false), ("sha256", "2.5.29.37=DER:0500", false)]
    {
        files.write("extensions", format!("basicConstraints=CA:true\n{uses}"));
        files.openssl(&format!(
            "x509 -req -{digest} -in next.csr -CA ca.crt -CAkey ca.key -extfile extensions -out next.crt"
        ));
        files.write("leaf.crt", leaf.clone() + &files.read("next.crt"));
        let met = meet(&files.settings("server", &[]), Audience::Members, &files.settings("leaf", &[]));
        assert_eq!(met.is_ok(), holds, "{digest} {uses}: {met:?}");
    }
}

#[test]
#[ignore = "needs openssl: tests/run --full"]
fn with_openssl_a_key_that_asks_for_a_terabyte_to_decrypt_is_refused() {
    let files = Files::new();
    files.issue("node", "ca", EC, "");
    let seed = include_bytes!("../../../../fuzz/seeds/tls_key/scrypt");
    for (cost, cause) in [(1 << 33, "rounds to decrypt"), (0, "not supported")] {
        let mut key = pkcs8::EncryptedPrivateKeyInfoRef::try_from(&seed[..]).unwrap();
        let mut scheme = key.encryption_algorithm.pbes2().unwrap().clone();
        let pkcs8::pkcs5::pbes2::Kdf::Scrypt(scrypt) = &mut scheme.kdf else { panic!("another kind of key") };
        scrypt.cost_parameter = cost;
        key.encryption_algorithm = scheme.into();
        let der = pkcs8::der::Encode::to_der(&key).unwrap();
        files.write("node.key", pem::encode(&pem::Pem::new("ENCRYPTED PRIVATE KEY", der)));
        let refusal = files.refusal("node", &[("tls-key-file-pass", "secret")]);
        assert!(refusal.contains(cause), "{refusal}");
    }
}

#[test]
#[ignore = "needs openssl: tests/run --full"]
fn with_openssl_a_key_is_read_in_each_of_its_forms() {
    let files = Files::new();
    files.issue("ec", "ca", EC, "");
    for (name, conversion) in [
        ("ca", "pkcs8 -topk8 -v2 aes256"),
        ("ca", "pkcs8 -topk8 -v2 des3 -v2prf hmacWithSHA1"),
        ("ca", "rsa -traditional -aes256"),
        ("ca", "rsa -traditional -des3"),
        ("ec", "ec -aes128"),
    ] {
        files.openssl(&format!("{conversion} -in {name}.key -out locked.key -passout pass:secret"));
        let with = |passphrase| [("tls-key-file", "locked.key"), ("tls-key-file-pass", passphrase)];
        Checked::read(&files.settings(name, &with("secret")), Purpose::Member).expect(conversion);
        assert!(files.refusal(name, &with("")).contains("Give its passphrase in tls-key-file-pass"));
        assert!(files.refusal(name, &with("wrong")).contains("locked.key cannot be decrypted"));
    }
}

#[test]
#[ignore = "needs openssl: tests/run --full"]
fn with_openssl_what_cannot_work_is_refused_with_file_cause_and_fix() {
    let files = Files::new();
    files.issue("weak", "ca", "rsa:1024", "");
    files.issue("curve", "ca", "ec -pkeyopt ec_paramgen_curve:secp521r1", "");
    files.issue("good", "ca", EC, "");
    files.openssl("x509 -req -sha1 -in good.csr -CA ca.crt -CAkey ca.key -set_serial 1 -out sha1.crt");
    files.openssl("x509 -in good.crt -outform der -out der.crt");
    files.write("cut.crt", &files.read("good.crt")[..200]);
    files.write("reversed.crt", files.read("ca.crt") + &files.read("good.crt"));
    let yesterday = SystemTime::now() - Duration::from_secs(86_400);
    Authority::new("ca")
        .unwrap()
        .issue_until("old", &[], yesterday)
        .unwrap()
        .write(files.0.path(), "old")
        .unwrap();
    for (directive, value, cause) in [
        (
            "tls-cert-file",
            "weak.crt",
            "weak.crt holds a certificate that has a weak RSA key of 1024 bits. Issue",
        ),
        ("tls-cert-file", "curve.crt", "a kind of key that is not supported"),
        ("tls-cert-file", "sha1.crt", "SHA-1"),
        ("tls-cert-file", "old.crt", "old.crt holds a certificate that expired on"),
        ("tls-cert-file", "der.crt", "der.crt is binary"),
        ("tls-cert-file", "cut.crt", "cut.crt is cut short"),
        ("tls-cert-file", "reversed.crt", "Put the key's first"),
        ("tls-cert-file", "good.csr", "holds a CERTIFICATE REQUEST"),
        ("tls-cert-file", "absent.crt", "absent.crt cannot be read"),
        ("tls-cert-file", ".", "not a regular file"),
        ("tls-key-file", "ca.key", "ca.key holds a key that does not fit the certificate in"),
        ("tls-key-file", "good.crt", "no private key"),
        ("tls-key-file", "", "is not set"),
        ("tls-ca-cert-file", "old.crt", "only an authority that expired"),
        ("tls-ca-cert-file", "", "is not set"),
        ("tls-ciphers", "RC4:!aNULL", "selects no supported cipher"),
    ] {
        let refusal = files.refusal("good", &[(directive, value)]);
        assert!(refusal.starts_with(directive) && refusal.contains(cause), "{refusal}");
    }
    let refusal = files.refusal("good", &[("tls-protocols", "TLSv1.2"), ("tls-ciphers", "aRSA")]);
    assert!(refusal.contains("None of its ciphers is for the kind of key"), "{refusal}");
}

#[test]
#[ignore = "needs openssl: tests/run --full"]
fn with_openssl_a_peer_without_a_valid_certificate_is_refused_and_both_sides_learn_why() {
    let (files, foreign) = (Files::new(), Files::new());
    files.issue("server", "ca", EC, "nsCertType=server");
    files.issue("leaf", "ca", EC, "basicConstraints=CA:false");
    files.issue("bare", "ca", EC, "");
    let server = files.settings("server", &[]);
    let refused = |client: &Settings| meet(&server, Audience::Clients, client).unwrap_err();
    let untrusted = |client: &Settings| {
        let [of_server, of_client] = refused(client);
        assert!(
            of_server.contains("not signed by a trusted") && of_client.contains("does not trust"),
            "{of_server}"
        );
    };
    for extensions in ["", "keyUsage=digitalSignature", "basicConstraints=CA:true"] {
        // The client's certificate is signed by another authority of the same name.
        foreign.issue("stranger", "ca", EC, extensions);
        untrusted(&Settings {
            ca_cert_file: server.ca_cert_file.clone(),
            ..foreign.settings("stranger", &[])
        });
    }
    // The client's certificate is signed by the holder of an ordinary certificate.
    for holder in ["leaf", "bare"] {
        files.issue("forged", holder, EC, "");
        files.write("forged.crt", files.read("forged.crt") + &files.read(&format!("{holder}.crt")));
        assert!(refused(&files.settings("forged", &[]))[0].starts_with("its certificate"));
    }
    assert!(refused(&server)[0].contains("not for this side"));
    let without = files.settings("", &[("tls-cert-file", ""), ("tls-key-file", "")]);
    assert!(
        refused(&without)[0].contains("no certificate")
            && refused(&without)[1].contains("wants a certificate")
    );
    let lenient = files.settings("server", &[("tls-auth-clients", "optional")]);
    assert_eq!(meet(&lenient, Audience::Clients, &without), Ok(None));
    assert!(meet(&lenient, Audience::Members, &without).is_err());
    assert!(
        meet(&server, Audience::Clients, &foreign.settings("ca", &[])).unwrap_err()[1].contains("not signed")
    );
}

#[test]
#[ignore = "needs openssl: tests/run --full"]
fn with_openssl_the_limits_of_a_trusted_certificate_hold() {
    let files = Files::new();
    files.issue("server", "ca", EC, "");
    for (limits, is_direct) in [
        ("keyUsage=digitalSignature", true),
        ("basicConstraints=CA:true\nkeyUsage=digitalSignature", true),
        ("basicConstraints=CA:true\nextendedKeyUsage=serverAuth", true),
        ("basicConstraints=CA:true,pathlen:0", false),
    ] {
        files.issue("limited", "ca", EC, limits);
        files.openssl("x509 -req -in limited.csr -key limited.key -extfile extensions -out limited.crt");
        files.issue("below", "limited", EC, "basicConstraints=CA:true");
        for extensions in ["", "keyUsage=digitalSignature"] {
            files.issue("client", if is_direct { "limited" } else { "below" }, EC, extensions);
            files.write("client.crt", files.read("client.crt") + &files.read("below.crt"));
            let server = files.settings("server", &[("tls-ca-cert-file", "limited.crt")]);
            let [refusal, _] =
                meet(&server, Audience::Clients, &files.settings("client", &[])).expect_err(limits);
            assert!(refusal.starts_with("its certificate"), "{refusal}");
        }
    }
}

#[test]
#[ignore = "needs openssl: tests/run --full"]
fn with_openssl_a_lone_certificate_is_sent_with_its_trusted_intermediate() {
    let files = Files::new();
    files.issue("middle", "ca", EC, "basicConstraints=CA:true");
    files.issue("server", "middle", EC, "keyUsage=digitalSignature");
    files.write("both.crt", files.read("middle.crt") + &files.read("ca.crt"));
    let server = files.settings("server", &[("tls-ca-cert-file", "both.crt")]);
    meet(&server, Audience::Clients, &files.settings("ca", &[])).unwrap();
}

#[test]
fn a_certificate_that_other_members_would_refuse_draws_a_warning() {
    let (folder, [ours, other]) =
        (tempfile::tempdir().unwrap(), ["ours", "other"].map(|name| Authority::new(name).unwrap()));
    let settings = ours.equip(folder.path(), "node", &[]).unwrap();
    let doubt = || Checked::read(&settings, Purpose::Member).unwrap().0.doubt;
    assert_eq!(doubt(), None);
    other.issue("node", &[]).unwrap().write(folder.path(), "node").unwrap();
    assert!(doubt().unwrap().contains("node.crt is not signed by a trusted authority"));
}

/// The two ends of a connection after its handshake, on sockets that do not block.
fn connected() -> [(Session, UnixStream); 2] {
    let (folder, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca").unwrap());
    let certificates = unwatched(&authority.equip(folder.path(), "node", &[]).unwrap(), Purpose::Member);
    let mut server = certificates.accept(Audience::Members).unwrap();
    let mut client = certificates.connect([127, 0, 0, 1].into()).unwrap();
    let (one, other) = UnixStream::pair().unwrap();
    [&one, &other].iter().for_each(|socket| socket.set_nonblocking(true).unwrap());
    while client.handshake(&mut &other).and(server.handshake(&mut &one)).is_err() {}
    [(server, one), (client, other)]
}

#[test]
fn the_text_before_a_broken_record_is_not_lost() {
    let [(mut server, one), (mut client, mut other)] = connected();
    client.write(&mut other, &[io::IoSlice::new(b"the end of a snapshot")]).unwrap();
    other.write_all(&[&[23, 3, 3, 0, 19][..], &[0; 19]].concat()).unwrap();
    assert_eq!([(); 2].map(|()| server.read(&mut &one, &mut [0; 16]).unwrap()), [16, 5]);
    assert_eq!(server.read(&mut &one, &mut [0; 16]).unwrap_err().kind(), io::ErrorKind::InvalidData);
}

#[test]
fn the_end_is_noticed_when_it_arrives_together_with_the_last_bytes() {
    let [(mut server, one), (mut client, other)] = connected();
    client.write(&mut &other, &[io::IoSlice::new(b"QUIT")]).unwrap();
    client.close(std::os::fd::AsFd::as_fd(&other));
    assert_eq!([(); 2].map(|()| server.read(&mut &one, &mut [0; 64]).unwrap()), [4, 0]);
}

#[test]
fn members_do_not_exchange_keys_in_the_dearest_group() {
    let [(server, _), _] = connected();
    let group = server.connection.negotiated_key_exchange_group().unwrap().name();
    assert_ne!(group, rustls::NamedGroup::secp384r1);
}

#[test]
fn expected_names_hold_between_members_and_not_for_clients() {
    let (folder, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca").unwrap());
    let expected_peer_name = vec!["db.example.org".to_owned()];
    let equip = |name, hosts: &[&str]| authority.equip(folder.path(), name, hosts).unwrap();
    let member = Settings { expected_peer_name, ..equip("member", &["DB.example.org"]) };
    for (peer, is_member) in [
        (equip("db.example.org", &[]), true),
        (equip("wildcard", &["*.example.org"]), true),
        (equip("app", &["app.example.org"]), false),
    ] {
        assert_eq!(meet(&member, Audience::Members, &peer).is_ok(), is_member);
        assert_eq!(meet(&peer, Audience::Clients, &member).is_ok(), is_member);
        assert!(meet(&member, Audience::Clients, &peer).is_ok());
    }
    assert!(meet(&member, Audience::Members, &equip("db.example.org", &["app.example.org"])).is_err());
}

#[test]
fn changed_files_come_into_force_and_bad_ones_leave_the_old_in_force() {
    let (folder, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca").unwrap());
    let settings = authority.equip(folder.path(), "node", &[]).unwrap();
    let (certificates, mut watcher) = (unwatched(&settings, Purpose::Member), Watcher::default());
    let mut settled = || {
        (0..2).for_each(|_| watcher.tick(&certificates.0));
        let info = certificates.info();
        (info[0].1.clone(), info[6].1.clone())
    };
    let (old, _) = settled();
    let new = authority.issue("node", &[]).unwrap();
    // Files are replaced by renaming, as tools for renewal do it.
    let replace = |path: &Option<std::path::PathBuf>, text: &str| {
        fs::write(folder.path().join("new"), text).unwrap();
        fs::rename(folder.path().join("new"), path.as_ref().unwrap()).unwrap();
    };
    replace(&settings.cert_file, &new.certificate);
    assert_eq!(settled(), (old.clone(), "err".into()));
    replace(&settings.key_file, &new.key);
    let (serial, status) = settled();
    assert!(serial != old && status == "ok");
    let foreign = Authority::new("other").unwrap().issue("node", &[]).unwrap();
    replace(&settings.cert_file, &foreign.certificate);
    replace(&settings.key_file, &foreign.key);
    assert_eq!(settled(), (serial, "err".into()), "the other members would refuse it");
}

#[test]
fn a_damaged_certificate_or_handshake_causes_no_panic() {
    let (folder, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca").unwrap());
    let certificates =
        unwatched(&authority.equip(folder.path(), "node", &["a.example"]).unwrap(), Purpose::Member);
    let der =
        pem::parse(authority.issue("peer", &["b.example"]).unwrap().certificate).unwrap().into_contents();
    for (at, change) in (0..der.len()).flat_map(|at| [(at, 1), (at, 0x80)]) {
        let mut damaged = der.clone();
        damaged[at] ^= change;
        if let Some(parsed) = certificate::parse(&damaged) {
            let _ = (Certificate::of(&parsed).invalid_at(0), certificate::weakness(&parsed));
        }
    }
    let (mut ours, mut theirs) = UnixStream::pair().unwrap();
    theirs.write_all(b"-ERR unknown command\r\n").unwrap();
    let error = certificates.accept(Audience::Clients).unwrap().handshake(&mut ours).unwrap_err();
    assert!(error.to_string().contains("does not speak TLS"), "{error}");
    drop(ours);
    assert_eq!(theirs.read(&mut [0]).unwrap(), 0);
}
