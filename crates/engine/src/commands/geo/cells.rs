//! Positions on the earth, and the cells of a grid that cover an area.
//!
//! Longitude and latitude are halved again and again; which half a position lies in gives one bit each. The bits
//! interleaved, longitude first, are its geohash. Positions that share the first bits lie in one cell of a grid, and
//! their scores, whole geohashes of 52 bits, are adjacent in the sorted set. So a search reads the cell of its centre
//! and those around it, at a cell size that covers the area.
//!
//! All numbers equal Redis's to the last bit: the ranges, the radius of the earth, and the order of operations.

use std::ops::Range;

/// The bits per axis in a score.
const MOST_BITS: u32 = 26;

/// The mean radius of the earth, in metres.
const EARTH_RADIUS_M: f64 = 6_372_797.560856;

/// Half the length of the equator in the Mercator projection, in metres.
const HALF_EQUATOR_M: f64 = 20_037_726.37;

/// The range of an axis, in degrees.
#[derive(Clone, Copy)]
struct Axis {
    min: f64,
    max: f64,
}

const LONGITUDE: Axis = Axis { min: -180.0, max: 180.0 };
/// The latitude range within which the Mercator projection is a square.
const LATITUDE: Axis = Axis { min: -85.05112878, max: 85.05112878 };
/// The latitude range of textual geohashes.
const FULL_LATITUDE: Axis = Axis { min: -90.0, max: 90.0 };

impl Axis {
    /// The index of the part that holds a value, when the axis is split into 2^`bits` parts.
    fn part(self, value: f64, bits: u32) -> u32 {
        ((value - self.min) / (self.max - self.min) * (1u64 << bits) as f64) as u32
    }

    /// The coordinate at which a part of the axis begins.
    fn edge(self, part: u32, bits: u32) -> f64 {
        self.min + f64::from(part) / (1u64 << bits) as f64 * (self.max - self.min)
    }

    /// The coordinate of the middle of a part, at the resolution of a score.
    fn middle(self, part: u32) -> f64 {
        let middle = (self.edge(part, MOST_BITS) + self.edge(part.wrapping_add(1), MOST_BITS)) / 2.0;
        middle.clamp(self.min, self.max)
    }
}

/// A geographic position: longitude and latitude, in degrees.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Position {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

impl Position {
    /// Whether the position can be indexed: the polar regions cannot.
    pub(super) fn is_valid(self) -> bool {
        let within = |value: f64, axis: Axis| (axis.min..=axis.max).contains(&value);
        within(self.longitude, LONGITUDE) && within(self.latitude, LATITUDE)
    }

    /// The position's score in a sorted set.
    pub(super) fn score(self) -> u64 {
        Cell::of(self, MOST_BITS).scores().start
    }

    /// The position that a score encodes: the middle of its smallest cell.
    pub(super) fn of_score(score: f64) -> Self {
        let score = score as u64;
        Position {
            longitude: LONGITUDE.middle(odd_bits(score >> 1)),
            latitude: LATITUDE.middle(odd_bits(score)),
        }
    }

    /// The distance along the surface, in metres, by the haversine formula.
    pub(super) fn distance(self, other: Position) -> f64 {
        let half_longitude = ((radians(other.longitude) - radians(self.longitude)) / 2.0).sin();
        if half_longitude == 0.0 {
            return self.latitude_distance(other);
        }
        let (one, two) = (radians(self.latitude), radians(other.latitude));
        let half_latitude = ((two - one) / 2.0).sin();
        let square = half_latitude * half_latitude + one.cos() * two.cos() * half_longitude * half_longitude;
        2.0 * EARTH_RADIUS_M * square.sqrt().asin()
    }

    /// The distance between the latitudes, in metres.
    fn latitude_distance(self, other: Position) -> f64 {
        EARTH_RADIUS_M * (radians(other.latitude) - radians(self.latitude)).abs()
    }
}

pub(super) fn radians(degrees: f64) -> f64 {
    degrees * (std::f64::consts::PI / 180.0)
}

pub(super) fn degrees(radians: f64) -> f64 {
    radians / (std::f64::consts::PI / 180.0)
}

/// Extracts the bits 0, 2, 4, … of a number.
fn odd_bits(interleaved: u64) -> u32 {
    (0..32).fold(0, |bits, at| bits | ((interleaved >> (2 * at) & 1) as u32) << at)
}

/// Spreads a number's bits out, with a zero between each two.
fn spread(bits: u32) -> u64 {
    let mut spread = u64::from(bits);
    for (shift, mask) in [
        (16, 0x0000_FFFF_0000_FFFF),
        (8, 0x00FF_00FF_00FF_00FF),
        (4, 0x0F0F_0F0F_0F0F_0F0F),
        (2, 0x3333_3333_3333_3333),
        (1, 0x5555_5555_5555_5555),
    ] {
        spread = (spread | spread << shift) & mask;
    }
    spread
}

/// A cell of the grid that halves each axis `bits` times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cell {
    column: u32,
    row: u32,
    bits: u32,
}

impl Cell {
    fn of(position: Position, bits: u32) -> Self {
        let column = LONGITUDE.part(position.longitude, bits);
        Cell { column, row: LATITUDE.part(position.latitude, bits), bits }
    }

    /// The scores of the positions in the cell.
    pub(super) fn scores(self) -> Range<u64> {
        let hash = spread(self.row) | spread(self.column) << 1;
        let rest = 2 * (MOST_BITS - self.bits);
        hash << rest..(hash + 1) << rest
    }

    /// The cell that lies `east` columns to the east and `north` rows to the north, wrapping around the earth.
    fn neighbour(self, east: i32, north: i32) -> Self {
        let moved = |from: u32, by: i32| match by {
            0 => from,
            _ => from.wrapping_add_signed(by) & ((1 << self.bits) - 1),
        };
        Cell { column: moved(self.column, east), row: moved(self.row, north), bits: self.bits }
    }

    fn west(self) -> f64 {
        LONGITUDE.edge(self.column, self.bits)
    }

    fn east(self) -> f64 {
        LONGITUDE.edge(self.column + 1, self.bits)
    }

    fn south(self) -> f64 {
        LATITUDE.edge(self.row, self.bits)
    }

    fn north(self) -> f64 {
        LATITUDE.edge(self.row + 1, self.bits)
    }

    /// The standard geohash of a position: eleven characters over all latitudes. A score has bits for ten of them, and
    /// the last is always `0`.
    pub(super) fn geohash(position: Position) -> [u8; 11] {
        const ALPHABET: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let column = LONGITUDE.part(position.longitude, MOST_BITS);
        let hash = spread(FULL_LATITUDE.part(position.latitude, MOST_BITS)) | spread(column) << 1;
        let mut text = [b'0'; 11];
        for (at, character) in text[..10].iter_mut().enumerate() {
            *character = ALPHABET[(hash >> (47 - 5 * at) & 31) as usize];
        }
        text
    }
}

/// The shape of a search area; lengths are in metres.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Shape {
    Circle {
        radius: f64,
    },
    Box {
        width: f64,
        height: f64,
    },
    /// The bounds of a polygon; `polygon.rs` tells which positions lie inside.
    Polygon(Bounds),
}

/// A search area around a position.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Area {
    pub(super) centre: Position,
    pub(super) shape: Shape,
}

/// The least and the greatest longitude and latitude of an area.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Bounds {
    pub(super) west: f64,
    pub(super) east: f64,
    pub(super) south: f64,
    pub(super) north: f64,
}

impl Area {
    /// The distance of a position from the centre, if it lies within the area.
    pub(super) fn distance_within(&self, position: Position) -> Option<f64> {
        match self.shape {
            Shape::Circle { radius } => {
                Some(self.centre.distance(position)).filter(|distance| *distance <= radius)
            }
            Shape::Box { width, height } => {
                let beside = Position { longitude: self.centre.longitude, latitude: position.latitude };
                let within = position.latitude_distance(self.centre) <= height / 2.0
                    && position.distance(beside) <= width / 2.0;
                within.then(|| self.centre.distance(position))
            }
            Shape::Polygon(_) => Some(self.centre.distance(position)),
        }
    }

    /// The cells that cover the area, in the order in which Redis visits them, since that is the order of unsorted
    /// results.
    pub(super) fn cells(&self) -> Vec<Cell> {
        let bounds = self.bounds();
        let mut centre = Cell::of(self.centre, self.bits());
        let covers = |centre: Cell| {
            centre.neighbour(0, 1).north() >= bounds.north
                && centre.neighbour(0, -1).south() <= bounds.south
                && centre.neighbour(1, 0).east() >= bounds.east
                && centre.neighbour(-1, 0).west() <= bounds.west
        };
        if centre.bits > 1 && !covers(centre) {
            centre = Cell::of(self.centre, centre.bits - 1);
        }
        if matches!(self.shape, Shape::Polygon(_)) {
            // The centre of a polygon may lie anywhere, even outside its bounds or off the grid.
            let on_grid = Position {
                longitude: self.centre.longitude.min(LONGITUDE.max - 1e-9),
                latitude: self.centre.latitude.clamp(LATITUDE.min, LATITUDE.max - 1e-9),
            };
            let mut coarser = (2..=centre.bits).rev().map(|bits| Cell::of(on_grid, bits));
            centre = coarser.find(|cell| covers(*cell)).unwrap_or(Cell::of(on_grid, 1));
        }
        // Skip the neighbours on a side where the centre's cell already reaches beyond the area. Very large cells are
        // their own neighbours.
        let needed = |east: i32, north: i32| {
            centre.bits < 2
                || !(north < 0 && centre.south() < bounds.south
                    || north > 0 && centre.north() > bounds.north
                    || east < 0 && centre.west() < bounds.west
                    || east > 0 && centre.east() > bounds.east)
        };
        let mut cells = vec![centre];
        for (east, north) in [(0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)] {
            let cell = centre.neighbour(east, north);
            if needed(east, north) && !cells.contains(&cell) {
                cells.push(cell);
            }
        }
        cells
    }

    fn bounds(&self) -> Bounds {
        let Position { longitude, latitude } = self.centre;
        let (width, height) = match self.shape {
            Shape::Circle { radius } => (radius, radius),
            Shape::Box { width, height } => (width / 2.0, height / 2.0),
            Shape::Polygon(bounds) => return bounds,
        };
        let up = degrees(height / EARTH_RADIUS_M);
        // A degree of longitude is shortest at the edge of the area that is nearer to the pole.
        let towards_pole = if latitude < 0.0 { latitude - up } else { latitude + up };
        let aside = degrees(width / EARTH_RADIUS_M / radians(towards_pole).cos());
        Bounds {
            west: longitude - aside,
            east: longitude + aside,
            south: latitude - up,
            north: latitude + up,
        }
    }

    /// The number of times to halve the axes, so that in most cases the centre's cell and its neighbours cover the
    /// area.
    fn bits(&self) -> u32 {
        let mut reach = match self.shape {
            Shape::Circle { radius } => radius,
            Shape::Box { width, height } => ((width / 2.0).powi(2) + (height / 2.0).powi(2)).sqrt(),
            Shape::Polygon(Bounds { west, east, south, north }) => {
                [(west, south), (west, north), (east, south), (east, north)]
                    .map(|(longitude, latitude)| self.centre.distance(Position { longitude, latitude }))
                    .into_iter()
                    .fold(0.0, f64::max)
            }
        };
        if reach == 0.0 {
            return MOST_BITS;
        }
        let mut bits: i32 = -1;
        while reach < HALF_EQUATOR_M {
            reach *= 2.0;
            bits += 1;
        }
        // Cells become narrower towards the poles.
        let latitude = self.centre.latitude.abs();
        bits -= i32::from(latitude > 66.0) + i32::from(latitude > 80.0);
        bits.clamp(1, MOST_BITS as i32) as u32
    }
}
