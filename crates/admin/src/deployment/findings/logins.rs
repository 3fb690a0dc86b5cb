//! Findings about the [logins](crate::deployment::logins) by which members reach each other.

use std::collections::BTreeMap;

use super::Gravity::Risk;
use super::{Act, Fix, Found, listed};
use crate::deployment::logins::LoginFlaw;
use crate::deployment::{Deployment, Member};

pub(super) fn judge(deployment: &Deployment, found: &mut Found) {
    let at = |address| deployment.member_at(address);
    let mut lacking = BTreeMap::<_, Vec<&Member>>::new();
    for flaw in &deployment.inspection.login_flaws {
        match flaw {
            LoginFlaw::Right { user, rules, on } => {
                let Some(member) = at(on) else { continue };
                lacking.entry((user, rules, member.is_sentinel())).or_default().push(member);
            }
            LoginFlaw::Password { of, on } => {
                let text = format!(
                    "The `sentinel-pass` of {of} is wrong for {on}, so they cannot vote once their link breaks."
                );
                let fix = "Run `redoubtctl config set sentinel-pass`, and type the password of the `sentinel-user`.";
                found.add(Risk, "sentinel-pass-wrong", at(of).into_iter().chain(at(on)), text, fix);
            }
        }
    }
    for ((user, rules, is_on_sentinels), members) in lacking {
        let text = format!(
            "A failover needs `{rules}` for the user {user}, who lacks that on {}.",
            listed(&members)
        );
        let options =
            [is_on_sentinels.then_some("--sentinels"), deployment.down().next().map(|_| "--skip-down")];
        let grant = Act::run(
            ["user", "set", user].into_iter().chain(rules.split(' ')).chain(options.into_iter().flatten()),
        );
        found.add(Risk, "right-missing", members, text, Fix::of("Run", grant, "."));
    }
}
