use crate::testing::Harness;

/// Runs commands and compares each reply with redis-server's, in which spaces stand for line ends.
#[track_caller]
fn check(h: &mut Harness, exchanges: &[(&str, &str)]) {
    for (command, reply) in exchanges {
        assert_eq!(h.run(command).replace("\r\n", " ").trim_end(), *reply, "{command}");
    }
}

#[test]
fn positions_are_those_of_redis() {
    let mut h = Harness::new();
    check(
        &mut h,
        &[
            ("GEOADD Sicily 13.361389 38.115556 Palermo 15.087269 37.502669 Catania", ":2"),
            ("ZSCORE Sicily Palermo", "$16 3479099956230698"),
            ("GEODIST Sicily Palermo Catania", "$11 166274.1516"),
            ("GEODIST Sicily Palermo Catania km", "$8 166.2742"),
            ("GEODIST Sicily Palermo Nowhere", "$-1"),
            ("GEOHASH Sicily Palermo Catania Nowhere", "*3 $11 sqc8b49rny0 $11 sqdtr74hyu0 $-1"),
            ("GEOPOS Sicily Palermo Nowhere", "*2 *2 $20 13.36138933897018433 $20 38.11555639549629859 *-1"),
            ("GEOADD Sicily 200 100 x", "-ERR invalid longitude,latitude pair 200.000000,100.000000"),
            ("GEOADD Sicily NX XX 1 1 x", "-ERR syntax error"),
            ("GEOADD Sicily XX CH 13.5 38 Palermo", ":1"),
            ("GEODIST Sicily Palermo Catania x", "-ERR unsupported unit provided. please use M, KM, FT, MI"),
        ],
    );
}

#[test]
fn searches_by_radius_and_box() {
    let mut h = Harness::new();
    check(
        &mut h,
        &[
            (
                "GEOADD s 13.361389 38.115556 Palermo 15.087269 37.502669 Catania 12.758489 38.788135 edge1",
                ":3",
            ),
            ("GEORADIUS s 15 37 200 km ASC", "*2 $7 Catania $7 Palermo"),
            (
                "GEORADIUS_RO s 15 37 200 km WITHDIST WITHHASH WITHCOORD COUNT 1",
                "*1 *4 $7 Catania $7 56.4413 :3479447370796909 *2 $20 15.08726745843887329 $20 37.50266842333162032",
            ),
            ("GEORADIUSBYMEMBER s Palermo 100 km", "*2 $7 Palermo $5 edge1"),
            ("GEOSEARCH s FROMLONLAT 15 37 BYBOX 400 400 km DESC", "*3 $5 edge1 $7 Palermo $7 Catania"),
            ("GEOSEARCHSTORE d s FROMMEMBER Catania BYRADIUS 200 km STOREDIST ASC", ":2"),
            ("ZRANGE d 0 -1", "*2 $7 Catania $7 Palermo"),
            ("GEORADIUS s 15 37 200 km STORE d", ":2"),
            ("ZSCORE d Catania", "$16 3479447370796909"),
            ("GEORADIUS missing 15 37 200 km STORE d", ":0"),
            ("EXISTS d", ":0"),
            ("GEORADIUS_RO s 15 37 200 km STORE d", "-ERR syntax error"),
            ("GEORADIUSBYMEMBER s nobody 100 km", "-ERR could not decode requested zset member"),
            ("GEORADIUS s 15 37 -1 km", "-ERR radius cannot be negative"),
            ("GEORADIUS s 15 37 1 km ANY", "-ERR the ANY argument requires COUNT argument"),
            ("GEORADIUS s 15 37 1 km COUNT 0", "-ERR COUNT must be > 0"),
            (
                "GEOSEARCH s BYRADIUS 1 km ASC DESC",
                "-ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for GEOSEARCH",
            ),
            (
                "GEOSEARCH s FROMLONLAT 1 1 ASC DESC",
                "-ERR exactly one of BYRADIUS and BYBOX can be specified for GEOSEARCH",
            ),
            (
                "GEORADIUS s 15 37 200 km WITHDIST STORE d",
                "-ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options",
            ),
        ],
    );
}

proptest::proptest! {
    #[test]
    fn an_angle_has_the_digits_of_the_standard_library(angle in -180.0..=180.0_f64, halvings in 0..80, step in 0..1 << 20) {
        // The multiples of 2^-18 have 18 digits, of which the last is a tie.
        for degrees in [angle, angle / 2_f64.powi(halvings), f64::from(step) / f64::from(1 << 18), angle.round(), 0.0] {
            let text = format!("{degrees:.17}");
            let text = text.trim_end_matches('0').trim_end_matches('.');
            proptest::prop_assert_eq!(super::degrees_text(degrees), if text == "-0" { "0" } else { text });
        }
    }
}
