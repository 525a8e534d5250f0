//! Geospatial indexes, which are sorted sets whose scores are positions.
//!
//! As in Redis, a score interleaves 26 bits of the longitude with 26 bits of the latitude. Each prefix of it
//! therefore names a rectangular *cell*, whose members are consecutive. A search reads the cells that cover
//! its area, and measures the distance of each member.

use super::sorted_set::Score;
use super::sorted_set::order;
use crate::answer::Failure;
use crate::collection::{Collection, Context, Effect, HasEffect, Interval, Operate, Outcome, Stop};
use crate::encoding::Slice;
use crate::feature_level::{ATOMIC_LEVEL, BASE_LEVEL};
use crate::keyspace::event::Event;
use crate::keyspace::head::Kind;
use crate::keyspace::state::Direction;
use crate::tree::Tree;
use bytes::Bytes;
use libm::{asin, atan2, cos, sin, sqrt};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::f64::consts::FRAC_PI_2;

/// The number of bits of each coordinate.
const BITS: u32 = 26;
/// The greatest longitude and latitude, which are those of the Web Mercator projection.
const LIMITS: [f64; 2] = [180.0, 85.051_128_78];
/// The radius of the earth that Redis uses, in metres.
const EARTH_RADIUS: f64 = 6_372_797.560_856;
/// The maximum number of cells that a search reads.
const CELLS_MAX: i64 = 16;

/// A longitude and a latitude in degrees.
#[derive(Clone, Copy, Debug)]
pub struct Point(pub [f64; 2]);

/// Returns the number of the smallest cell that holds a coordinate between `-limit` and `limit`.
fn cell_of(degrees: f64, limit: f64) -> i64 {
    ((degrees + limit) / (2.0 * limit) * f64::from(1 << BITS)).floor() as i64
}

fn interleave([east, north]: [i64; 2]) -> u64 {
    (0..u32::BITS)
        .map(|bit| ((east >> bit & 1) << 1 | north >> bit & 1).cast_unsigned() << (2 * bit))
        .sum()
}

impl Point {
    /// Returns the score of a member at this point, or `None` if the point lies outside the limits.
    pub fn score(self) -> Option<f64> {
        (0..2)
            .all(|axis| self.0[axis].abs() <= LIMITS[axis])
            .then(|| self.bits(LIMITS) as f64)
    }

    fn bits(self, limits: [f64; 2]) -> u64 {
        interleave([0, 1].map(|axis| cell_of(self.0[axis], limits[axis])))
    }

    /// Returns the centre of the cell that `score` names.
    fn of(score: f64) -> Point {
        Point([0, 1].map(|axis| {
            let bits = score as u64 >> (1 - axis);
            let limit = LIMITS[axis];
            let cell: u64 = (0..u32::BITS).map(|bit| (bits >> (2 * bit) & 1) << bit).sum();
            let edge = |cell: u64| cell as f64 / f64::from(1 << BITS) * (2.0 * limit) - limit;
            edge(cell).midpoint(edge(cell + 1)).clamp(-limit, limit)
        }))
    }

    /// Returns the distance to `other` on a sphere, in metres.
    fn distance(self, other: Point) -> f64 {
        let [[east, north], [other_east, other_north]] =
            [self, other].map(|point| point.0.map(f64::to_radians));
        let across = sin((other_east - east) / 2.0);
        let along = sin((other_north - north) / 2.0);
        if across == 0.0 {
            EARTH_RADIUS * (other_north - north).abs()
        } else {
            2.0 * EARTH_RADIUS
                * asin(
                    (along * along + cos(north) * cos(other_north) * across * across)
                        .sqrt()
                        .min(1.0),
                )
        }
    }

    /// Returns the standard geohash. Its last character is always `0`, because a score has too few bits for
    /// it.
    fn geohash(self) -> Tree {
        let bits = self.bits([180.0, 90.0]);
        let digits = (1..=10)
            .map(|at| b"0123456789bcdefghjkmnpqrstuvwxyz"[(bits >> (2 * BITS - 5 * at) & 31) as usize]);
        Tree::Bulk(digits.chain(*b"0").collect())
    }

    fn coordinates(self) -> Tree {
        Tree::Array(self.0.map(Tree::Double).into())
    }
}

/// The centre of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Centre<'a> {
    /// The position of a member.
    Member(#[serde(borrow)] Slice<'a>),
    /// A longitude and a latitude.
    Point([Score; 2]),
}

/// The shape of a search, with its sizes in metres.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Area {
    /// A circle with this radius.
    Circle(Score),
    /// A box with this width and this height.
    Box([Score; 2]),
    /// A polygon with these longitudes and latitudes, whose edges are straight on a map. It needs `ATOMIC_LEVEL`.
    Polygon(Vec<[Score; 2]>),
}

impl Centre<'_> {
    /// Returns the point from which Valkey measures distances in a polygon, which is the mean of its vertices on a sphere.
    pub fn of_polygon(vertices: &[[Score; 2]]) -> Centre<'static> {
        let [x, y, z] = vertices.iter().fold([0.0; 3], |[x, y, z], vertex| {
            let [east, north] = vertex.map(|degrees| degrees.get().to_radians());
            [
                x + cos(north) * cos(east),
                y + cos(north) * sin(east),
                z + sin(north),
            ]
        });
        Centre::Point([atan2(y, x), atan2(z, sqrt(x * x + y * y))].map(|angle| angle.to_degrees().into()))
    }
}

/// Returns `true` if a ray from `point` to the east crosses an odd number of the polygon's edges.
fn is_inside(vertices: &[[Score; 2]], Point([east, north]): Point) -> bool {
    let previous = vertices.last().into_iter().chain(vertices);
    let crossings = vertices.iter().zip(previous).filter(|(from, to)| {
        let [from, to] = [from, to].map(|vertex| vertex.map(Score::get));
        (from[1] > north) != (to[1] > north)
            && east < (to[0] - from[0]) * (north - from[1]) / (to[1] - from[1]) + from[0]
    });
    crossings.count() % 2 == 1
}

/// Returns the least and the greatest longitude and latitude within these distances from `centre` to the east and to
/// the north.
fn bounds_around(centre: Point, reach: [f64; 2]) -> [[f64; 2]; 2] {
    let [east, north] = reach.map(|metres| metres.abs() / EARTH_RADIUS);
    // A degree of longitude is shortest at the edge that is nearest to a pole.
    let edge = (centre.0[1].abs().to_radians() + north).min(LIMITS[1].to_radians());
    let angles = [
        2.0 * asin((sin((east / 2.0).min(FRAC_PI_2)) / cos(edge)).min(1.0)),
        north,
    ];
    [0, 1].map(|axis| [-1.0, 1.0].map(|side| centre.0[axis] + side * angles[axis].to_degrees()))
}

impl Area {
    fn contains(&self, centre: Point, point: Point) -> bool {
        match self {
            Area::Circle(radius) => centre.distance(point) <= radius.get(),
            Area::Box(sizes) => {
                let [east, north] = sizes.map(|size| size.get() / 2.0);
                let corner = Point([centre.0[0], point.0[1]]);
                centre.distance(corner) <= north && point.distance(corner) <= east
            }
            Area::Polygon(vertices) => is_inside(vertices, point),
        }
    }

    /// Returns the least and the greatest longitude and latitude of the area.
    fn bounds(&self, centre: Point) -> [[f64; 2]; 2] {
        match self {
            Area::Circle(radius) => bounds_around(centre, [radius.get(); 2]),
            Area::Box(sizes) => bounds_around(centre, sizes.map(|size| size.get() / 2.0)),
            Area::Polygon(vertices) => [0, 1].map(|axis| {
                let degrees = || vertices.iter().map(|vertex| vertex[axis].get());
                [
                    degrees().fold(LIMITS[axis], f64::min),
                    degrees().fold(-LIMITS[axis], f64::max),
                ]
            }),
        }
    }

    /// Returns intervals of scores that cover the area, in ascending order.
    fn cells(&self, centre: Point) -> BTreeSet<[u64; 2]> {
        let bounds = self.bounds(centre);
        let [columns, rows] = [0, 1]
            .map(|axis| bounds[axis].map(|degrees| cell_of(degrees.clamp(-360.0, 360.0), LIMITS[axis])));
        let rows = rows.map(|row| row.clamp(0, (1 << BITS) - 1));
        let count = |[low, high]: [i64; 2], shift: u32| (high >> shift) - (low >> shift) + 1;
        let shift = (0..BITS)
            .find(|shift| count(columns, *shift) * count(rows, *shift) <= CELLS_MAX)
            .unwrap_or(BITS);
        // A point exactly on the eastern or the northern limit has a score beyond all cells.
        let mut cells = BTreeSet::from([[1 << (2 * BITS), 4 << (2 * BITS)]]);
        for column in columns[0] >> shift..=columns[1] >> shift {
            for row in rows[0] >> shift..=rows[1] >> shift {
                let cell = interleave([column.rem_euclid(1 << (BITS - shift)), row]);
                cells.insert([cell, cell + 1].map(|cell| cell << (2 * shift)));
            }
        }
        cells
    }
}

/// The use of the members that a search finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Output {
    /// The answer holds their names, and their distances, their scores and their coordinates as far as these
    /// flags say.
    Answer([bool; 3]),
    /// They replace the value of one of two keys, and the other key is searched.
    Stored {
        /// Whether the first key is the destination.
        is_first: bool,
        /// Whether their scores are their distances instead of their positions.
        has_distances: bool,
    },
}

/// The arguments of GEOSEARCH and its variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Search<'a> {
    /// The centre of the area.
    #[serde(borrow)]
    pub centre: Centre<'a>,
    /// The shape of the area.
    pub area: Area,
    /// The unit of distances in the result, in metres.
    pub unit: Score,
    /// The order of the members by distance, if they are sorted.
    pub order: Option<Direction>,
    /// The maximum number of members.
    pub count: u64,
    /// Whether the search stops once it has found `count` members.
    pub takes_any: bool,
    /// The use of the members.
    pub output: Output,
}

/// An operation on a geospatial index. New variants must be appended, because their order defines the log's
/// format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GeoOperation<'a> {
    /// Answers with the coordinates of members.
    Positions(#[serde(borrow)] Vec<Slice<'a>>),
    /// Answers with the geohashes of members.
    Hashes(Vec<Slice<'a>>),
    /// Answers with the distance between two members, in a unit that is given in metres.
    Distance([Slice<'a>; 2], Score),
    /// Finds the members in an area.
    Search(Search<'a>),
}

impl HasEffect for GeoOperation<'_> {
    fn effect(&self) -> Effect {
        match self {
            Self::Search(Search {
                output: Output::Stored { .. },
                ..
            }) => Effect::Grows,
            _ => Effect::Reads,
        }
    }

    fn event(&self, _now: u64) -> Event {
        match self {
            Self::Search(Search {
                output: Output::Stored { is_first, .. },
                ..
            }) => Event::sorted_set(if *is_first {
                "geosearchstore"
            } else {
                "georadiusstore"
            })
            .storing(),
            Self::Search(_) | Self::Positions(_) | Self::Hashes(_) | Self::Distance(..) => Event::NONE,
        }
    }
}

impl Operate for GeoOperation<'_> {
    fn level(&self) -> u16 {
        match self {
            Self::Search(Search {
                area: Area::Polygon(_),
                ..
            }) => ATOMIC_LEVEL,
            _ => BASE_LEVEL,
        }
    }

    fn run(&self, context: &Context<'_>) -> Outcome {
        let points = |names: &[Slice<'_>]| -> Result<Vec<Option<Point>>, Stop> {
            let set = context.open(context.key(0)?, Kind::SortedSet)?;
            names
                .iter()
                .map(|name| Ok(order::score(&set, name.0)?.map(Point::of)))
                .collect()
        };
        Ok(match self {
            Self::Positions(names) => Tree::Array(
                points(names)?
                    .iter()
                    .map(|point| point.map_or(Tree::NilArray, Point::coordinates))
                    .collect(),
            ),
            Self::Hashes(names) => Tree::Array(
                points(names)?
                    .iter()
                    .map(|point| point.map_or(Tree::Nil, Point::geohash))
                    .collect(),
            ),
            Self::Distance(names, unit) => match points(names)?[..] {
                [Some(one), Some(other)] => distance_answer(one.distance(other) / unit.get()),
                _ => Tree::Nil,
            },
            Self::Search(search) => search.run(context)?,
        })
    }
}

fn distance_answer(distance: f64) -> Tree {
    Tree::Bulk(format!("{distance:.4}").into())
}

struct Match {
    name: Bytes,
    score: f64,
    distance: f64,
}

impl Match {
    fn answer(self, [has_distance, has_score, has_coordinates]: [bool; 3]) -> Tree {
        let details = [
            has_distance.then(|| distance_answer(self.distance)),
            has_score.then_some(Tree::Integer(self.score as i64)),
            has_coordinates.then(|| Point::of(self.score).coordinates()),
        ];
        match details {
            [None, None, None] => self.name.into(),
            details => Tree::Array(
                [self.name.into()]
                    .into_iter()
                    .chain(details.into_iter().flatten())
                    .collect(),
            ),
        }
    }
}

impl Search<'_> {
    fn run(&self, context: &Context<'_>) -> Outcome {
        let source = usize::from(matches!(self.output, Output::Stored { is_first: true, .. }));
        let set = context.open(context.key(source)?, Kind::SortedSet)?;
        let mut found = match self.centre {
            _ if !set.exists() => Vec::new(),
            Centre::Member(name) => self.find(
                context,
                &set,
                Point::of(order::score(&set, name.0)?.ok_or("ERR could not decode requested zset member")?),
            )?,
            Centre::Point(point) => self.find(context, &set, Point(point.map(Score::get)))?,
        };
        match self.order {
            Some(Direction::Forward) => found.sort_by(|one, other| one.distance.total_cmp(&other.distance)),
            Some(Direction::Backward) => found.sort_by(|one, other| other.distance.total_cmp(&one.distance)),
            None => {}
        }
        found.truncate(self.count as usize);
        match self.output {
            Output::Answer(details) => Ok(Tree::Array(
                found.into_iter().map(|found| found.answer(details)).collect(),
            )),
            Output::Stored { has_distances, .. } => {
                let mut stored = context.create(context.key(1 - source)?, Kind::SortedSet);
                for found in &found {
                    order::put(
                        &mut stored,
                        &found.name,
                        if has_distances {
                            found.distance
                        } else {
                            found.score
                        },
                    )?;
                }
                context.save(stored);
                Ok(Tree::count(found.len()))
            }
        }
    }

    fn find(
        &self,
        context: &Context<'_>,
        set: &Collection<'_>,
        centre: Point,
    ) -> Result<Vec<Match>, Failure> {
        let mut found = Vec::new();
        for cell in self.area.cells(centre) {
            let [start, end] = cell.map(|score| order::prefix(order::sortable(score as f64)));
            let first = found.len();
            for row in set.iter(Interval { start, end }, Direction::Forward) {
                let (name, score) = order::scored(row?);
                let point = Point::of(score);
                if let Area::Polygon(vertices) = &self.area {
                    context.spend(0, vertices.len())?;
                }
                if self.area.contains(centre, point) {
                    found.push(Match {
                        name,
                        score,
                        distance: centre.distance(point) / self.unit.get(),
                    });
                }
                if self.takes_any && found.len() as u64 >= self.count {
                    return Ok(found);
                }
            }
            if set.orders_whole_names {
                found[first..].sort_by(|one, other| {
                    let by_score = one.score.total_cmp(&other.score);
                    by_score.then_with(|| one.name.cmp(&other.name))
                });
            }
        }
        Ok(found)
    }
}
