//! The specs of the geo commands.

use crate::commands::key_finders::radius_keys;
use crate::commands::keys::{BeginSearch, FindKeys, KeyFlags, KeySpec, access, key_at};
use crate::commands::spec::{
    Argument, ArgumentType, CommandSpec, Group, acl, arg, block, command, flag, flags, integer, key, one_of,
    string,
};

/// The spec of a key that follows the keyword `word`, which is searched from argument `from` on.
const fn key_behind(word: &'static str, from: i16, flags: KeyFlags) -> KeySpec {
    let find = FindKeys::Range { last: 0, step: 1, limit: 0 };
    KeySpec { flags, begin: BeginSearch::Keyword { word, from }, find }
}

/// The spec of `GEOADD`.
pub static GEOADD: CommandSpec = command(
    "geoadd",
    -5,
    Group::Geo,
    "3.2.0",
    "O(log(N)) for each member given",
    "Adds members with their positions to an index, or moves those that are there.",
)
.flags(flags![WRITE DENYOOM])
.acl(acl![GEO])
.keys(&[key_at(1, access![RW UPDATE])])
.args(&[
    key("key", 0),
    one_of("condition", &[flag("nx", "NX"), flag("xx", "XX")]).since("6.2.0").optional(),
    flag("change", "CH").since("6.2.0").optional(),
    block(
        "data",
        &[arg("longitude", ArgumentType::Double), arg("latitude", ArgumentType::Double), string("member")],
    )
    .multiple(),
]);

/// The spec of `GEODIST`.
pub static GEODIST: CommandSpec =
    command("geodist", -4, Group::Geo, "3.2.0", "O(1)", "Tells how far two members are from each other.")
        .flags(flags![READONLY])
        .acl(acl![GEO])
        .keys(&[key_at(1, access![RO ACCESS])])
        .args(&[
            key("key", 0),
            string("member1"),
            string("member2"),
            one_of("unit", &[flag("m", "m"), flag("km", "km"), flag("ft", "ft"), flag("mi", "mi")])
                .optional(),
        ]);

/// The spec of `GEOHASH`.
pub static GEOHASH: CommandSpec = command(
    "geohash",
    -2,
    Group::Geo,
    "3.2.0",
    "O(1) for each member given",
    "Returns the positions of members as geohashes.",
)
.flags(flags![READONLY])
.acl(acl![GEO])
.keys(&[key_at(1, access![RO ACCESS])])
.args(&[key("key", 0), string("member").multiple().optional()]);

/// The spec of `GEOPOS`.
pub static GEOPOS: CommandSpec = command(
    "geopos",
    -2,
    Group::Geo,
    "3.2.0",
    "O(1) for each member given",
    "Returns the positions of members as longitude and latitude.",
)
.flags(flags![READONLY])
.acl(acl![GEO])
.keys(&[key_at(1, access![RO ACCESS])])
.args(&[key("key", 0), string("member").multiple().optional()]);

/// The spec of `GEORADIUS`.
pub static GEORADIUS: CommandSpec = command(
    "georadius",
    -6,
    Group::Geo,
    "3.2.0",
    "O(N+log(M)) for N members of M near the area",
    "Finds the members within a distance of a position, and returns or stores them.",
)
.flags(flags![WRITE DENYOOM])
.acl(acl![GEO])
.keys(&[
    key_at(1, access![RO ACCESS]),
    key_behind("STORE", 6, access![OW UPDATE]),
    key_behind("STOREDIST", 6, access![OW UPDATE]),
])
.key_finder(radius_keys::<6>)
.deprecated("6.2.0", "`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` argument")
.args(&[
    key("key", 0),
    arg("longitude", ArgumentType::Double),
    arg("latitude", ArgumentType::Double),
    arg("radius", ArgumentType::Double),
    one_of("unit", &[flag("m", "m"), flag("km", "km"), flag("ft", "ft"), flag("mi", "mi")]),
    flag("withcoord", "WITHCOORD").optional(),
    flag("withdist", "WITHDIST").optional(),
    flag("withhash", "WITHHASH").optional(),
    block("count-block", &[integer("count").token("COUNT"), flag("any", "ANY").since("6.2.0").optional()])
        .optional(),
    one_of("order", &[flag("asc", "ASC"), flag("desc", "DESC")]).optional(),
    one_of(
        "store",
        &[
            key("storekey", 1).token("STORE").shown_as("key"),
            key("storedistkey", 2).token("STOREDIST").shown_as("key"),
        ],
    )
    .optional(),
]);

/// The spec of `GEORADIUS_RO`.
pub static GEORADIUS_RO: CommandSpec = command(
    "georadius_ro",
    -6,
    Group::Geo,
    "3.2.10",
    "O(N+log(M)) for N members of M near the area",
    "Finds the members within a distance of a position.",
)
.flags(flags![READONLY])
.acl(acl![GEO])
.keys(&[key_at(1, access![RO ACCESS])])
.deprecated("6.2.0", "`GEOSEARCH` with the `BYRADIUS` argument")
.args(&[
    key("key", 0),
    arg("longitude", ArgumentType::Double),
    arg("latitude", ArgumentType::Double),
    arg("radius", ArgumentType::Double),
    one_of("unit", &[flag("m", "m"), flag("km", "km"), flag("ft", "ft"), flag("mi", "mi")]),
    flag("withcoord", "WITHCOORD").optional(),
    flag("withdist", "WITHDIST").optional(),
    flag("withhash", "WITHHASH").optional(),
    block("count-block", &[integer("count").token("COUNT"), flag("any", "ANY").since("6.2.0").optional()])
        .optional(),
    one_of("order", &[flag("asc", "ASC"), flag("desc", "DESC")]).optional(),
]);

/// The spec of `GEORADIUSBYMEMBER`.
pub static GEORADIUSBYMEMBER: CommandSpec = command(
    "georadiusbymember",
    -5,
    Group::Geo,
    "3.2.0",
    "O(N+log(M)) for N members of M near the area",
    "Finds the members within a distance of another, and returns or stores them.",
)
.flags(flags![WRITE DENYOOM])
.acl(acl![GEO])
.keys(&[
    key_at(1, access![RO ACCESS]),
    key_behind("STORE", 5, access![OW UPDATE]),
    key_behind("STOREDIST", 5, access![OW UPDATE]),
])
.key_finder(radius_keys::<5>)
.deprecated("6.2.0", "`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` and `FROMMEMBER` arguments")
.args(&[
    key("key", 0),
    string("member"),
    arg("radius", ArgumentType::Double),
    one_of("unit", &[flag("m", "m"), flag("km", "km"), flag("ft", "ft"), flag("mi", "mi")]),
    flag("withcoord", "WITHCOORD").optional(),
    flag("withdist", "WITHDIST").optional(),
    flag("withhash", "WITHHASH").optional(),
    block("count-block", &[integer("count").token("COUNT"), flag("any", "ANY").optional()]).optional(),
    one_of("order", &[flag("asc", "ASC"), flag("desc", "DESC")]).optional(),
    one_of(
        "store",
        &[
            key("storekey", 1).token("STORE").shown_as("key"),
            key("storedistkey", 2).token("STOREDIST").shown_as("key"),
        ],
    )
    .optional(),
]);

/// The spec of `GEORADIUSBYMEMBER_RO`.
pub static GEORADIUSBYMEMBER_RO: CommandSpec = command(
    "georadiusbymember_ro",
    -5,
    Group::Geo,
    "3.2.10",
    "O(N+log(M)) for N members of M near the area",
    "Finds the members within a distance of another.",
)
.flags(flags![READONLY])
.acl(acl![GEO])
.keys(&[key_at(1, access![RO ACCESS])])
.deprecated("6.2.0", "`GEOSEARCH` with the `BYRADIUS` and `FROMMEMBER` arguments")
.args(&[
    key("key", 0),
    string("member"),
    arg("radius", ArgumentType::Double),
    one_of("unit", &[flag("m", "m"), flag("km", "km"), flag("ft", "ft"), flag("mi", "mi")]),
    flag("withcoord", "WITHCOORD").optional(),
    flag("withdist", "WITHDIST").optional(),
    flag("withhash", "WITHHASH").optional(),
    block("count-block", &[integer("count").token("COUNT"), flag("any", "ANY").optional()]).optional(),
    one_of("order", &[flag("asc", "ASC"), flag("desc", "DESC")]).optional(),
]);

/// The argument for the centre of a geo search; a polygon needs none.
const FROM: Argument = one_of(
    "from",
    &[
        string("member").token("FROMMEMBER"),
        block("fromlonlat", &[arg("longitude", ArgumentType::Double), arg("latitude", ArgumentType::Double)])
            .token("FROMLONLAT"),
    ],
)
.optional();

/// The argument for the shape of a geo search.
const BY: Argument = one_of(
    "by",
    &[
        block(
            "circle",
            &[
                arg("radius", ArgumentType::Double).token("BYRADIUS"),
                one_of("unit", &[flag("m", "m"), flag("km", "km"), flag("ft", "ft"), flag("mi", "mi")]),
            ],
        ),
        block(
            "box",
            &[
                arg("width", ArgumentType::Double).token("BYBOX"),
                arg("height", ArgumentType::Double),
                one_of("unit", &[flag("m", "m"), flag("km", "km"), flag("ft", "ft"), flag("mi", "mi")]),
            ],
        ),
        block(
            "polygon",
            &[
                integer("num-vertices").token("BYPOLYGON"),
                block(
                    "vertices",
                    &[arg("longitude", ArgumentType::Double), arg("latitude", ArgumentType::Double)],
                )
                .multiple(),
            ],
        )
        .since("9.0.0"),
    ],
);

/// The spec of `GEOSEARCH`.
pub static GEOSEARCH: CommandSpec = command(
    "geosearch",
    -7,
    Group::Geo,
    "6.2.0",
    "O(N+log(M)) for N members of M near the area",
    "Finds the members in a circle or a box.",
)
.flags(flags![READONLY])
.acl(acl![GEO])
.keys(&[key_at(1, access![RO ACCESS])])
.args(&[
    key("key", 0),
    FROM,
    BY,
    one_of("order", &[flag("asc", "ASC"), flag("desc", "DESC")]).optional(),
    block("count-block", &[integer("count").token("COUNT"), flag("any", "ANY").optional()]).optional(),
    flag("withcoord", "WITHCOORD").optional(),
    flag("withdist", "WITHDIST").optional(),
    flag("withhash", "WITHHASH").optional(),
]);

/// The spec of `GEOSEARCHSTORE`.
pub static GEOSEARCHSTORE: CommandSpec = command(
    "geosearchstore",
    -8,
    Group::Geo,
    "6.2.0",
    "O(N+log(M)) for N members of M near the area",
    "Stores the members in a circle or a box.",
)
.flags(flags![WRITE DENYOOM])
.acl(acl![GEO])
.keys(&[key_at(1, access![OW UPDATE]), key_at(2, access![RO ACCESS])])
.args(&[
    key("destination", 0),
    key("source", 1),
    FROM,
    BY,
    one_of("order", &[flag("asc", "ASC"), flag("desc", "DESC")]).optional(),
    block("count-block", &[integer("count").token("COUNT"), flag("any", "ANY").optional()]).optional(),
    flag("storedist", "STOREDIST").optional(),
]);
