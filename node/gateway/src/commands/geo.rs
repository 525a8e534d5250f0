//! The commands on geospatial indexes.

use super::call::{Call, Handler, Outcome, SYNTAX, commands};
use super::collection::parse_score;
use crate::protocol::reply::Refused;
use flotilla_kv::Direction;
use flotilla_kv::types::geo::{Area, Centre, GeoOperation, Output, Point, Search};
use flotilla_kv::types::sorted_set::{AddOptions, Score, SortedSetOperation};

/// The commands and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "geoadd" -5 [write denyoom] (1 1 1 Write) geo "Add members at positions, or move them." => geoadd;
    "geodist" -4 [readonly] (1 1 1 Read) geo "Return the distance between two members." => geodist;
    "geohash" -2 [readonly] (1 1 1 Read) geo "Return the geohashes of members."
        => |call| call.operate(GeoOperation::Hashes(call.rest(2)));
    "geopos" -2 [readonly] (1 1 1 Read) geo "Return the coordinates of members."
        => |call| call.operate(GeoOperation::Positions(call.rest(2)));
    "georadius" -6 [write denyoom movablekeys] (1 1 1 Read Write) geo
        "Return or store the members around a position." => search;
    "georadius_ro" -6 [readonly] (1 1 1 Read) geo "Return the members around a position." => search;
    "georadiusbymember" -5 [write denyoom movablekeys] (1 1 1 Read Write) geo
        "Return or store the members around a member." => search;
    "georadiusbymember_ro" -5 [readonly] (1 1 1 Read) geo "Return the members around a member." => search;
    "geosearch" -7 [readonly] (1 1 1 Read) geo "Return the members in a circle, a box or a polygon." => search;
    "geosearchstore" -8 [write denyoom] (1 2 1 Write Read) geo
        "Store the members in a circle, a box or a polygon." => search;
};

fn geoadd(call: &mut Call<'_>) -> Outcome {
    let mut options = AddOptions::default();
    let mut flags = [
        ("nx", &mut options.only_new),
        ("xx", &mut options.only_existing),
        ("ch", &mut options.counts_changed),
    ];
    let first = call.set_flags(2, &mut flags);
    let end = call.arguments.len();
    if first == end || !(end - first).is_multiple_of(3) || (options.only_new && options.only_existing) {
        return Err(SYNTAX.into());
    }
    let members = (first..end)
        .step_by(3)
        .map(|at| Ok((point(call, at)?.1.into(), call.slice(at + 2))));
    let members = members.collect::<Result<_, Refused>>()?;
    call.operate(SortedSetOperation::Add(options, members))
}

fn geodist(call: &mut Call<'_>) -> Outcome {
    let unit = match call.arguments.len() {
        4 => 1.0,
        5 => unit(call, 4)?,
        _ => return Err(SYNTAX.into()),
    };
    let members = [call.slice(2), call.slice(3)];
    call.operate(GeoOperation::Distance(members, unit.into()))
}

/// Parses a longitude and a latitude from the index `at` on, and returns them with their score.
fn point(call: &Call<'_>, at: usize) -> Result<([Score; 2], f64), Refused> {
    let [longitude, latitude] = [call.double(at)?, call.double(at + 1)?];
    let score = Point([longitude, latitude])
        .score()
        .ok_or_else(|| format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}"))?;
    Ok(([longitude.into(), latitude.into()], score))
}

/// Returns the length of the unit at index `at` in metres.
fn unit(call: &Call<'_>, at: usize) -> Result<f64, Refused> {
    let unit = call.one_of(at, [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)]);
    unit.map_err(|_| "ERR unsupported unit provided. please use M, KM, FT, MI".into())
}

/// Parses the sizes of a box or a circle and their unit from the index `at` on.
fn area(call: &Call<'_>, at: usize, is_box: bool) -> Result<(Area, f64), Refused> {
    let size = |at, name| parse_score(call.argument(at)).ok_or_else(|| format!("ERR need numeric {name}"));
    let (sizes, names) = if is_box {
        ([size(at, "width")?, size(at + 1, "height")?], "height or width")
    } else {
        ([size(at, "radius")?; 2], "radius")
    };
    if sizes.iter().any(|size| *size < 0.0) {
        return Err(format!("ERR {names} cannot be negative").into());
    }
    let unit = unit(call, at + 1 + usize::from(is_box))?;
    let sizes = sizes.map(|size| (size * unit).into());
    let area = if is_box {
        Area::Box(sizes)
    } else {
        Area::Circle(sizes[0])
    };
    Ok((area, unit))
}

/// Parses the number of a polygon's vertices at index `at`, and their positions.
fn polygon(call: &Call<'_>, at: usize) -> Result<Vec<[Score; 2]>, Refused> {
    let count = call.integer(at).map_err(|_| "ERR invalid number of vertices")?;
    let given = (call.arguments.len() - at - 1) / 2;
    match usize::try_from(count) {
        Ok(count @ 3..) if count <= given => (0..count)
            .map(|nth| Ok(point(call, at + 1 + 2 * nth)?.0))
            .collect(),
        _ => Err("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices".into()),
    }
}

#[derive(Default)]
struct SearchOptions<'a> {
    centre: Option<Centre<'a>>,
    area: Option<(Area, f64)>,
    order: Option<Direction>,
    count: Option<u64>,
    takes_any: bool,
    /// Whether WITHDIST, WITHHASH and WITHCOORD are given.
    details: [bool; 3],
    /// Whether the stored scores are distances, or `None` if the result is not stored.
    stores_distances: Option<bool>,
}

impl<'a> SearchOptions<'a> {
    /// Parses the option at index `at`, and returns the number of its values.
    fn parse(&mut self, call: &Call<'a>, at: usize) -> Result<usize, Refused> {
        let name = call.argument(at).to_ascii_lowercase();
        let is_radius = call.spec.name.starts_with("georadius");
        let values = match &name[..] {
            b"bybox" => 3,
            b"fromlonlat" | b"byradius" | b"bypolygon" => 2,
            b"count" | b"frommember" => 1,
            b"store" | b"storedist" => usize::from(is_radius),
            _ => 0,
        };
        let is_write = call.spec.flags.contains(&"write");
        match &name[..] {
            _ if at + values >= call.arguments.len() => return Err(SYNTAX.into()),
            b"withdist" => self.details[0] = true,
            b"withhash" => self.details[1] = true,
            b"withcoord" => self.details[2] = true,
            b"any" => self.takes_any = true,
            b"asc" => self.order = Some(Direction::Forward),
            b"desc" => self.order = Some(Direction::Backward),
            b"count" => {
                // Text that is no integer has another error than a count that is too low.
                call.integer(at + 1)?;
                self.count = Some(call.at_least(at + 1, 1, "ERR COUNT must be > 0")?);
            }
            b"store" if is_write && is_radius => self.stores_distances = Some(false),
            b"storedist" if is_write => self.stores_distances = Some(true),
            b"frommember" if self.centre.is_none() => self.centre = Some(Centre::Member(call.slice(at + 1))),
            b"fromlonlat" if self.centre.is_none() => {
                self.centre = Some(Centre::Point(point(call, at + 1)?.0))
            }
            b"byradius" | b"bybox" if self.area.is_none() => {
                self.area = Some(area(call, at + 1, name == b"bybox")?)
            }
            b"bypolygon" if self.area.is_none() && self.centre.is_none() => {
                let vertices = polygon(call, at + 1)?;
                let values = 1 + 2 * vertices.len();
                self.centre = Some(Centre::of_polygon(&vertices));
                self.area = Some((Area::Polygon(vertices), 1.0));
                return Ok(values);
            }
            _ => return Err(SYNTAX.into()),
        }
        Ok(values)
    }
}

fn search(call: &mut Call<'_>) -> Outcome {
    let (mut at, centre) = match call.spec.name.trim_end_matches("_ro") {
        "georadius" => (6, Some(Centre::Point(point(call, 2)?.0))),
        "georadiusbymember" => (5, Some(Centre::Member(call.slice(2)))),
        _ => (1 + call.keys().count(), None),
    };
    let is_first = call.spec.name == "geosearchstore";
    let mut options = SearchOptions {
        centre,
        area: centre.map(|_| area(call, at - 2, false)).transpose()?,
        stores_distances: is_first.then_some(false),
        ..SearchOptions::default()
    };
    while at < call.arguments.len() {
        at += 1 + options.parse(call, at)?;
    }
    if options.stores_distances.is_some() && options.details.contains(&true) {
        let name = if is_first {
            "GEOSEARCHSTORE"
        } else {
            "STORE option in GEORADIUS"
        };
        return Err(
            format!("ERR {name} is not compatible with WITHDIST, WITHHASH and WITHCOORD options").into(),
        );
    }
    let missing = |options| {
        let before = format!("ERR exactly one of {options} can be specified for ");
        Refused::quoting(&before, call.argument(0), "")
    };
    let centre = options
        .centre
        .ok_or_else(|| missing("FROMMEMBER or FROMLONLAT"))?;
    let (area, unit) = options.area.ok_or_else(|| missing("BYRADIUS and BYBOX"))?;
    if options.takes_any && options.count.is_none() {
        return Err("ERR the ANY argument requires COUNT argument".into());
    }
    // COUNT without ANY asks for the nearest members, so it implies an order.
    let implied_order = (options.count.is_some() && !options.takes_any).then_some(Direction::Forward);
    call.operate(GeoOperation::Search(Search {
        centre,
        area,
        unit: unit.into(),
        order: options.order.or(implied_order),
        count: options.count.unwrap_or(u64::MAX),
        takes_any: options.takes_any,
        output: match options.stores_distances {
            None => Output::Answer(options.details),
            Some(has_distances) => Output::Stored {
                is_first,
                has_distances,
            },
        },
    }))
}
