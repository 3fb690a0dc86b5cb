//! The area of GEOSEARCH BYPOLYGON, as Valkey defines it.
//!
//! The edges are straight lines in longitude and latitude, so none crosses the 180th meridian. Distances count from the
//! mean of the vertices in space.

use super::cells::{Area, Bounds, Position, Shape, degrees, radians};

/// The area that holds the polygon with these vertices.
pub(super) fn area(vertices: &[Position]) -> Area {
    let mut bounds = Bounds { west: 180.0, east: -180.0, south: 90.0, north: -90.0 };
    let mut sum = [0.0; 3];
    for &Position { longitude, latitude } in vertices {
        (bounds.west, bounds.east) = (bounds.west.min(longitude), bounds.east.max(longitude));
        (bounds.south, bounds.north) = (bounds.south.min(latitude), bounds.north.max(latitude));
        let (longitude, latitude) = (radians(longitude), radians(latitude));
        sum[0] += latitude.cos() * longitude.cos();
        sum[1] += latitude.cos() * longitude.sin();
        sum[2] += latitude.sin();
    }
    let [x, y, z] = sum.map(|sum| sum / vertices.len() as f64);
    let centre =
        Position { longitude: degrees(y.atan2(x)), latitude: degrees(z.atan2((x * x + y * y).sqrt())) };
    Area { centre, shape: Shape::Polygon(bounds) }
}

/// Whether the polygon contains `position`: a line from there to the north crosses an odd number of edges.
pub(super) fn contains(vertices: &[Position], position: Position) -> bool {
    let crosses = |(a, b): &(&Position, &Position)| {
        (a.longitude > position.longitude) != (b.longitude > position.longitude)
            && position.latitude
                < (b.latitude - a.latitude) * (position.longitude - a.longitude) / (b.longitude - a.longitude)
                    + a.latitude
    };
    let previous = vertices.last().into_iter().chain(vertices);
    vertices.iter().zip(previous).filter(crosses).count() % 2 == 1
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    #[test]
    fn a_polygon_finds_what_lies_inside_and_replicas_get_the_members() {
        let mut h = Harness::new();
        h.run("GEOADD g 1 1 a 2 2 b 5 5 c 3.9 3 d");
        assert_eq!(
            h.run("GEOSEARCH g BYPOLYGON 3 0 0 4 0 2 4 COUNT 1 WITHDIST"),
            "*1\r\n*2\r\n$1\r\nb\r\n$10\r\n74117.4003\r\n"
        );
        let effects = h.effects_of("GEOSEARCHSTORE to g BYPOLYGON 3 0 0 4 0 2 4");
        assert!(
            effects.starts_with("MULTI; DEL to; ZADD to 3") && effects.ends_with(" b; EXEC"),
            "{effects}"
        );
        // The mean of this polygon's vertices lies on the other side of the earth.
        assert!(h.run("GEOSEARCH g BYPOLYGON 4 170 -9 -170 -9 -170 9 170 9").starts_with("*4\r\n"));
        assert!(h.run("GEOSEARCH g BYPOLYGON 4 0 0 4 0 2 4").contains("at least 3 vertices"));
        assert_eq!(h.run("GEOSEARCH g FROMMEMBER a BYPOLYGON 3 0 0 4 0 2 4"), "-ERR syntax error\r\n");
    }
}
