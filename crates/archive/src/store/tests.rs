//! Tests of the folder, and of the S3 client against a server that gives prepared replies.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

use super::folder::Folder;
use super::s3::{Options, Place, Role, S3};
use super::*;

fn names(store: &dyn Store, folder: &str, after: &str) -> Result<Vec<String>> {
    let mut names = Vec::new();
    store.list(folder, after, &mut |name| names.push(name.to_owned()))?;
    names.sort();
    Ok(names)
}

/// A client whose server gives these replies, and the requests. Status 0 closes the connection, and
/// status 1 begins a reply that never ends.
fn client(keys: Option<&std::path::Path>, replies: &[(u16, &str)]) -> (S3, Receiver<String>) {
    client_with(keys, replies, |_, _| ())
}

/// Like [`client`], with options that may name the server's URL.
fn client_with(
    keys: Option<&std::path::Path>,
    replies: &[(u16, &str)],
    adapt: impl FnOnce(&mut Options, String),
) -> (S3, Receiver<String>) {
    let (listener, (heard, requests)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let address = listener.local_addr().unwrap();
    let replies = Vec::from_iter(replies.iter().map(|(status, body)| (*status, body.to_string())));
    let usual = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&usual, "aws_access_key_id made-up\naws_secret_access_key hidden").unwrap();
    let keys = keys.unwrap_or(usual.path()).to_owned();
    std::thread::spawn(move || {
        let _kept = usual;
        for (status, body) in replies {
            let (mut stream, mut head) = (BufReader::new(listener.accept().unwrap().0), String::new());
            while stream.read_line(&mut head).unwrap() > 2 {}
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut content = vec![0; length.unwrap_or(0)];
            stream.read_exact(&mut content).unwrap();
            head.push_str(&String::from_utf8_lossy(&content));
            heard.send(head).unwrap();
            let headers =
                format!("Connection: close\r\nLocation: http://{address}/\r\nContent-Length: {}", body.len());
            if status == 1 {
                write!(stream.get_mut(), "HTTP/1.1 200 X\r\nContent-Length: 99999\r\n\r\n").unwrap();
                // A client that waits for this long gets no further reply.
                let has_left = |_| {
                    std::thread::sleep(std::time::Duration::from_millis(100));
                    stream.get_mut().write_all(b" ").is_err()
                };
                assert!((0..250).any(has_left));
            } else if status > 0 {
                write!(stream.get_mut(), "HTTP/1.1 {status} X\r\n{headers}\r\n\r\n{body}").unwrap();
            }
        }
    });
    let place = Place::parse(&format!("bucket/p?endpoint=http://{address}")).unwrap();
    let mut options = Options { key_file: keys, ..Options::default() };
    adapt(&mut options, format!("http://{address}"));
    (S3::new(place, options).unwrap(), requests)
}

#[test]
fn a_folder_takes_objects_only_beside_its_marker() {
    let scratch = tempfile::tempdir().unwrap();
    let folder = Folder(scratch.path().join("not/yet"));
    assert!(folder.put("stream/a/1", b"x").unwrap_err().to_string().contains("is mounted"));
    assert!(!folder.0.exists());
    [MARKER, "stream/a/1", "stream/a/2", "bases/1"].iter().for_each(|name| folder.put(name, b"x").unwrap());
    assert_eq!(names(&folder, "stream/a/", "stream/a/1").unwrap(), ["stream/a/2"]);
    for (after, first) in [("", Some("stream/a/1")), ("stream/a/1", Some("stream/a/2")), ("stream/a0", None)]
    {
        assert_eq!(folder.first("stream/", after).unwrap().as_deref(), first);
    }
    ["stream/a/1", "stream/a/1"].iter().for_each(|name| folder.delete(name).unwrap());
    assert_eq!(names(&folder, "", "").unwrap(), ["bases/1", MARKER, "stream/a/2"]);
    assert_eq!((folder.get("stream/a/1"), folder.get("bases/1")), (Ok(None), Ok(Some(b"x".into()))));
}

#[test]
fn a_foreign_folder_among_the_histories_is_not_entered() {
    let scratch = tempfile::tempdir().unwrap();
    let folder = Folder(scratch.path().into());
    [MARKER, "stream/a/1", "stream/@eaDir/1"].iter().for_each(|name| folder.put(name, b"x").unwrap());
    assert_eq!(names(&folder, "stream/", "").unwrap(), ["stream/@eaDir", "stream/a/1"]);
}

#[test]
fn an_object_is_damaged_only_if_further_downloads_agree() {
    let name = crate::name::Name::Piece(crate::name::Tag::default(), 0);
    let read = |bodies: &[&str]| {
        let (store, _requests) = client(None, &Vec::from_iter(bodies.iter().map(|body| (200, *body))));
        crate::Archive::new(Box::new(store), crate::seal::Secret("a".into())).read_back(name).unwrap_err()
    };
    assert!(matches!(read(&["r", "ro", "rot", "rot"]), Error::Damaged { .. }));
    assert!(matches!(read(&["1", "2", "3", "4", "5"]), Error::Store(why) if why.contains("other bytes")));
}

#[test]
fn a_reader_waits_for_the_renewal_of_keys_that_have_worked() {
    let (store, _requests) = client(None, &[(200, "x"), (400, "<Code>ExpiredToken</Code>"), (200, "y")]);
    let store = store.patient(|_| ());
    for body in ["x", "y"] {
        assert_eq!(store.get("name"), Ok(Some(body.into())));
    }
}

#[test]
fn a_put_has_its_sum_and_is_repeated_after_passing_faults() {
    let (store, requests) =
        client(None, &[(503, ""), (0, ""), (400, "<Code>RequestTimeout</Code>"), (200, "")]);
    store.put("name", b"abc").unwrap();
    let is_right = |head: &String| {
        head.starts_with("PUT /bucket/p/name?") && head.contains("md5: kAFQmDzST7DWlj99KOF/cg==")
    };
    assert_eq!(requests.try_iter().filter(is_right).count(), 4);
}

#[test]
fn a_listing_goes_on_after_a_short_page_and_a_fault_is_no_empty_listing() {
    let page = |key: &str, rest: &str| {
        let start = r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">"#;
        format!("{start}<Contents><Key>p/{key}</Key></Contents>{rest}</ListBucketResult>")
    };
    let first = page("a", "<IsTruncated>true</IsTruncated><NextContinuationToken>on</NextContinuationToken>");
    let (store, requests) = client(None, &[(200, &first), (200, &page("b", ""))]);
    assert_eq!(names(&store, "", "").unwrap(), ["a", "b"]);
    assert!(requests.try_iter().last().unwrap().contains("continuation-token=on"));
    let garbled = [
        (200, first.as_str()),
        (200, "<html></html>"),
        (200, &first),
        (404, "<Code>NoSuchKey</Code>"),
        (403, ""),
    ];
    let (store, _requests) = client(None, &garbled);
    assert!(names(&store, "", "").unwrap_err().to_string().contains("403"));
}

#[test]
fn an_error_shows_its_code_and_no_key_and_no_redirection_is_followed() {
    for (status, code) in [(403, "RequestTimeTooSkewed"), (404, "NoSuchBucket"), (307, "TemporaryRedirect")] {
        let (store, _requests) = client(None, &[(status, &format!("<Code>{code}</Code><Id>made-up</Id>"))]);
        let text = store.get("name").unwrap_err().to_string();
        assert!(
            text.contains(code) && !["made-up", "hidden", "X-Amz"].iter().any(|it| text.contains(it)),
            "{text}"
        );
    }
}

#[test]
fn keys_are_read_again_from_a_file_as_people_save_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (store, requests) = client(Some(file.path()), &[(404, "<Code>NoSuchKey</Code>"); 2]);
    std::fs::write(&file, "aws_access_key_id alone").unwrap();
    assert!(store.get("name").unwrap_err().to_string().contains("needs exactly one line"));
    for (text, sent) in [
        ("[default]\r\naws_access_key_id = one\r\naws_secret_access_key = s\r\n", "Credential=one%2F"),
        (
            "\u{feff}export AWS_ACCESS_KEY_ID='two'\nAWS_SECRET_ACCESS_KEY=s\nAWS_SESSION_TOKEN=\"t=\"",
            "Token=t%3D&",
        ),
    ] {
        std::fs::write(&file, text).unwrap();
        assert_eq!(store.get("name"), Ok(None));
        assert!(requests.recv().unwrap().contains(sent));
    }
}

#[test]
fn a_url_has_to_say_where_the_store_is() {
    for text in
        ["b", "/p?region=r", "id:key@b?region=r", "b/../c?region=r", "b?endpoint=host", "b?region=r&acl=1"]
    {
        assert!(Place::parse(text).is_err(), "{text}");
    }
    for (text, host) in
        [("b/p?region=r", "b.s3.r.amazonaws.com"), ("b?endpoint=https://s.test&addressing=host", "b.s.test")]
    {
        assert!(format!("{:?}", Place::parse(text).unwrap()).contains(host), "{text}");
    }
}

#[test]
fn a_listing_is_read_whatever_its_namespace_and_only_if_it_is_whole() {
    let object =
        "<Contents><ETag>&#34;1&quot;</ETag><Key>p%2Fa</Key><Owner><DisplayName/></Owner></Contents>";
    for namespace in ["", " xmlns='http://doc.s3.amazonaws.com/2006-03-01'"] {
        let page = |is_truncated: bool| {
            let rest = format!(
                "<IsTruncated>{is_truncated}</IsTruncated><NextContinuationToken>a&amp;b</NextContinuationToken>"
            );
            format!("<?xml version='1.0'?>\n<ListBucketResult{namespace}>{object}{rest}</ListBucketResult>")
        };
        let (store, requests) = client(None, &[(200, &page(true)), (200, &page(false))]);
        assert_eq!(names(&store, "", "").unwrap(), ["a", "a"]);
        assert!(requests.try_iter().last().unwrap().contains("continuation-token=a%26b"));
    }
    let [cut_off, endless] = ["", "<IsTruncated>true</IsTruncated></ListBucketResult>"]
        .map(|end| format!("<ListBucketResult>{object}{end}"));
    let (store, _requests) = client(None, &[(200, cut_off.as_str()), (200, &endless)].repeat(2));
    assert!(names(&store, "", "").unwrap_err().to_string().contains("no page of a listing"));
}

#[test]
fn a_reader_outwaits_a_store_and_says_so_but_not_a_wrong_endpoint() {
    static NOTICE: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    let notify = |text: &str| NOTICE.set(text.into()).unwrap();
    let (store, _requests) = client(None, &[(0, ""); 4]);
    assert!(store.patient(notify).get("name").is_err() && NOTICE.get().is_none());
    let (store, _requests) = client(None, &[(503, ""), (520, ""), (502, ""), (503, ""), (200, "x")]);
    assert_eq!(store.patient(notify).get("name"), Ok(Some(b"x".into())));
    assert!(NOTICE.get().unwrap().starts_with("Waiting up to"));
}

#[test]
fn the_advice_follows_the_code_of_an_error() {
    for (code, advice) in
        [("InvalidObjectState", "cold storage"), ("KMS.DisabledException", "encryption key")]
    {
        let (store, _requests) = client(None, &[(403, &format!("<Code>{code}</Code>"))]);
        let text = store.get("name").unwrap_err().to_string();
        assert!(text.contains(code) && text.contains(advice), "{text}");
    }
}

#[test]
fn a_small_upload_that_hangs_is_repeated() {
    let (store, _requests) = client(None, &[(1, ""), (200, "")]);
    store.put("name", b"abc").unwrap();
}

#[test]
fn of_several_profiles_the_named_one_counts_or_else_the_default() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let profile = |name| format!("[{name}]\naws_access_key_id = of-{name}\naws_secret_access_key = s\n");
    std::fs::write(&file, ["first", "default"].map(profile).concat()).unwrap();
    for (name, sent) in
        [(None, Some("of-default")), (Some("first"), Some("of-first")), (Some("absent"), None)]
    {
        let (store, requests) = client_with(Some(file.path()), &[(200, "")], |options, _| {
            options.profile = name.map(String::from)
        });
        assert_eq!(store.get("name").is_ok(), sent.is_some());
        assert!(sent.is_none_or(|id| requests.recv().unwrap().contains(id)));
    }
}

#[test]
fn an_instance_gets_its_keys_with_a_token() {
    let keys = r#"{"AccessKeyId": "lent", "SecretAccessKey": "hidden", "Token": "session"}"#;
    let replies = ["ticket", "the-role\n", keys, ""].map(|body| (200, body));
    let (store, requests) =
        client_with(None, &replies, |options, url| options.role = Some(Role::Instance(url)));
    store.get("name").unwrap();
    for text in [
        "PUT /latest/api/token ",
        "metadata-token: ticket",
        "/security-credentials/the-role ",
        "Security-Token=session",
    ] {
        assert!(requests.recv().unwrap().contains(text), "{text}");
    }
}

#[test]
fn a_web_identity_is_renewed_and_its_last_keys_bridge_a_failure() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let rest = "<SecretAccessKey>hidden</SecretAccessKey><SessionToken>t</SessionToken>";
    let [one, two] = ["one", "two"]
        .map(|id| format!("<R><Credentials><AccessKeyId>{id}</AccessKeyId>{rest}</Credentials></R>"));
    let replies = [
        (403, "<Code>AccessDenied</Code>"),
        (200, &one),
        (200, ""),
        (503, ""),
        (200, ""),
        (200, &two),
        (200, ""),
    ];
    let (store, requests) = client_with(None, &replies, |options, endpoint| {
        options.role =
            Some(Role::WebIdentity { endpoint, arn: "the-role".into(), token_file: file.path().into() });
    });
    assert!(store.get("name").unwrap_err().to_string().contains("AccessDenied. Check `web-identity`"));
    assert!(requests.recv().unwrap().contains("RoleArn=the-role"));
    for (token, id) in [("a", "one"), ("b", "one"), ("c", "two")] {
        std::fs::write(&file, format!("{token}\n")).unwrap();
        store.get("name").unwrap();
        assert!(requests.recv().unwrap().ends_with(&format!("WebIdentityToken={token}")));
        assert!(requests.recv().unwrap().contains(&format!("Credential={id}%2F")));
    }
}

#[test]
fn an_upload_takes_the_named_proxy_and_signs_its_further_headers() {
    let (store, requests) = client_with(None, &[(200, "")], |options, url| {
        options.proxy = Some(url);
        options.headers.insert("x-amz-storage-class", "STANDARD_IA".into());
    });
    store.put("name", b"abc").unwrap();
    let request = requests.recv().unwrap();
    for text in ["PUT http://127.0.0.1:", "%3Bx-amz-storage-class", "x-amz-storage-class: STANDARD_IA"] {
        assert!(request.contains(text), "{request}");
    }
}

#[test]
fn a_role_outlasts_expired_keys_and_passing_faults_of_its_service() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let fields = ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| format!("<{name}>a</{name}>"));
    let (grant, expired) =
        (format!("<Credentials>{}</Credentials>", fields.concat()), "<Code>ExpiredToken</Code>");
    for fault in
        ["<Code>IDPCommunicationError</Code>", "<Code>InvalidIdentityToken</Code>", "<Code>Throttling</Code>"]
    {
        let replies = [(200, grant.as_str()), (400, expired), (400, fault), (200, &grant), (200, "x")];
        let (store, _requests) = client_with(None, &replies, |options, endpoint| {
            options.role =
                Some(Role::WebIdentity { endpoint, arn: "a".into(), token_file: file.path().into() });
        });
        assert_eq!(store.get("name"), Ok(Some(b"x".into())));
    }
    let (store, _requests) = client(None, &[(400, expired)]);
    assert!(store.get("name").unwrap_err().to_string().contains("Renew the keys"));
}

#[test]
fn an_empty_bucket_gets_its_marker_back_and_an_empty_folder_does_not() {
    let check = |store| crate::Archive::new(store, crate::seal::Secret("a".into())).check_for_writing();
    let replies =
        [(404, "<Code>NoSuchKey</Code>"), (200, "<ListBucketResult></ListBucketResult>"), (200, "")];
    let ((bucket, requests), scratch) = (client(None, &replies), tempfile::tempdir().unwrap());
    assert_eq!(check(Box::new(bucket)), Ok(()));
    assert!(requests.try_iter().last().unwrap().starts_with("PUT /bucket/p/redoubt-archive?"));
    assert!(check(Box::new(Folder(scratch.path().into()))).is_err());
}

#[test]
fn a_proxy_that_refuses_or_closes_is_named() {
    for status in [407, 0] {
        let (store, _requests) =
            client_with(None, &[(status, ""); 4], |options, url| options.proxy = Some(url));
        let why = store.get("name").unwrap_err().to_string();
        assert!(why.contains("`proxy` in archive.conf"), "{why}");
    }
}

#[test]
fn the_authorities_of_rhel_10_are_found() {
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem");
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    std::fs::write(&file, "").unwrap();
    assert_eq!(super::s3::system_authorities(root.path()), Some(file));
}
