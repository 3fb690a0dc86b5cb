//! Tests of the ledger, the state file and password files.

use std::sync::LazyLock;

use proptest::prelude::*;

use super::*;
use crate::acl::{Catalog, Users};
use crate::directives::Values;

static CATALOG: LazyLock<Catalog> = LazyLock::new(|| Catalog::new([], &[]));

fn nobody() -> Users {
    Users::new(&CATALOG, false)
}

/// The values of a program with one setting, whose default is 0.
fn hz(value: u8) -> Values {
    (value != 0).then(|| ("hz".into(), vec![format!("hz \"{value}\"")])).into_iter().collect()
}

fn restarted(ledger: &Ledger, declared: Values) -> Ledger {
    let mut ledger = Stored::parse(ledger.text([]).as_bytes(), Path::new("state")).unwrap().ledger;
    ledger.start(declared, Values::new(), &nobody());
    ledger
}

proptest! {
    #[test]
    fn the_later_change_wins(steps in prop::collection::vec((0..4, 0..3_u8), 0..30)) {
        let (mut ledger, mut declared, mut running, mut latest) = (Ledger::default(), 0, 0, 0);
        for (step, value) in steps {
            let is_declaration = step > 0;
            if !is_declaration && value != running || is_declaration && value != declared {
                latest = value;
            }
            declared = if is_declaration { value } else { declared };
            match step {
                0 => running = value,
                1 => (ledger, running) = (restarted(&ledger, hz(declared)), latest),
                _ if ledger.redeclare(hz(declared), hz(running)).is_empty() => prop_assert_eq!(running, latest),
                2 => running = latest,
                _ => ledger.wait("hz", Wait::Restart, &hz(running)),
            }
            prop_assert!(!is_declaration || ledger.wanted("hz") == hz(latest).remove("hz").unwrap_or_default());
            ledger.keep(hz(running));
            prop_assert_eq!(ledger.wanted("hz"), hz(latest).remove("hz").unwrap_or_default());
        }
    }
}

#[test]
fn a_state_file_that_is_cut_off_anywhere_is_refused() {
    let mut ledger = Ledger::default();
    ledger.keep(hz(1));
    let text = ledger.text(["replicaof a 1".into()]);
    for length in 0..=text.len() {
        let is_read = Stored::parse(&text.as_bytes()[..length], Path::new("state")).is_ok();
        assert_eq!(is_read, length == text.len(), "{length}");
    }
}

#[test]
fn a_changed_state_file_is_read_only_without_its_checksum() {
    let changed = Ledger::default().text(["replicaof a 1".into()]).replace("a 1", "a 5");
    let parse =
        |text: &str| Stored::parse(text.as_bytes(), Path::new("state")).map(|stored| stored.state.len());
    assert_eq!(parse(&changed), Err("its checksum is wrong".into()));
    assert_eq!(parse(changed.split_once('\n').unwrap().1), Ok(1));
}

#[test]
fn a_password_file_has_one_line_that_no_error_shows() {
    let folder = tempfile::tempdir().unwrap();
    let read = |contents: &[u8], lines: &str| {
        std::fs::write(folder.path().join("pw"), contents).unwrap();
        let filled = read_passwords(&directives_of([lines.into()], &folder.path().join("a.conf")));
        filled.map(|all| all[0].to_line()).map_err(|error| error.to_string())
    };
    let lines = "requirepass-file pw\nconfig-read-only yes";
    for good in ["hush hush", "hush hush\n", "hush hush\n\n \t\r\n ", "\u{feff}hush hush\r\n"] {
        assert_eq!(read(good.as_bytes(), lines).unwrap(), "requirepass \"hush hush\"");
    }
    assert_eq!(read(b"hush \n\n", lines).unwrap(), "requirepass \"hush \"");
    assert_eq!(read(b"\xff\xfeh\0", lines).unwrap(), "requirepass h");
    let long = "hush".repeat(2000);
    for (bad, why) in
        [(&b"\n"[..], "empty"), (b"hush\nhush", "one line"), (b"caf\xe9", "UTF-8"), (long.as_bytes(), "4096")]
    {
        let error = read(bad, lines).unwrap_err();
        assert!(error.contains(why) && error.contains("line 1") && !error.contains("hush"), "{error}");
    }
    assert!(read(b"x", "requirepass-file pw").unwrap_err().contains("needs 'config-read-only yes'"));
    assert!(
        read(b"x", "user a password-file=none\nconfig-read-only yes").unwrap_err().contains("No such file")
    );
}
