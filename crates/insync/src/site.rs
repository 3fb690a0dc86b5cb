//! Sites: the place that serves, and the one that stands by (rule 14).
//!
//! A member's site is the part of its `availability-zone` before the first slash. So `north` and `north/rack-1` are both at
//! the site `north`, and one directive says where a member is. A member without a site counts as being at the serving one, so
//! that members can get their zones one after the other.

use std::fmt;

use crate::Zone;

/// The name of a site, or none. It is stored in place, since it is a part of the [`Settings`](crate::Settings).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Site([u8; Site::LONGEST]);

impl Site {
    /// The length of the longest name.
    pub const LONGEST: usize = 32;
    /// No site.
    pub const NONE: Site = Site([0; Site::LONGEST]);
    /// The rule for a name, as error messages state it.
    pub const RULE: &str = "a site's name has at most 32 letters, digits, dots, hyphens and underscores";

    /// Parses a name. The empty one is no site.
    pub fn parse(name: &str) -> Option<Site> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        let mut site = Site::NONE;
        site.0.get_mut(..name.len())?.copy_from_slice(name.as_bytes());
        name.bytes().all(is_plain).then_some(site)
    }

    /// The site of a member with this `availability-zone`. It has none if the zone does not begin with a site's name.
    pub fn of_zone(zone: &str) -> Site {
        Site::parse(zone.split_once('/').map_or(zone, |(site, _)| site)).unwrap_or_default()
    }

    pub fn is_named(&self) -> bool {
        self.0[0] != 0
    }

    /// The name, which is empty for no site.
    pub fn name(&self) -> &str {
        str::from_utf8(&self.0).unwrap_or_default().trim_end_matches('\0')
    }

    /// The digest by which acknowledgements name the site. It is that of a zone with the same name.
    pub fn digest(&self) -> Zone {
        Zone::named(self.name())
    }

    /// Whether a member at `site` stands by, if this is the site that serves.
    pub fn leaves_out(&self, site: Site) -> bool {
        self.is_named() && site.is_named() && site != *self
    }

    /// Whether two members are at different sites, if this is the site that serves.
    pub fn separates(&self, one: Site, other: Site) -> bool {
        self.is_named() && one.or(*self) != other.or(*self)
    }

    /// This site, or the `serving` one if this is none.
    #[must_use]
    pub fn or(self, serving: Site) -> Site {
        if self.is_named() { self } else { serving }
    }
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Debug for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_begins_with_its_site() {
        let long = "n".repeat(Site::LONGEST);
        for (zone, site) in [("north", "north"), ("north/rack 1/a", "north"), (&long, &long), ("/a", "")] {
            assert_eq!(Site::of_zone(zone).name(), site);
        }
        for name in ["a b", "a,b", "a/b", "nörd", &(long + "n")] {
            assert_eq!(Site::parse(name), None, "{name}");
        }
    }
}
