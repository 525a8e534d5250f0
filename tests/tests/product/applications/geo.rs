//! Compares the geospatial commands with a real Redis.

use super::reply;
use crate::migration::server::{RedisServer, connect};
use crate::redis_differential::{Generator, REFERENCE};
use flotilla_tests::cluster::Cluster;
use redis::Value;

/// Returns a reply with its numbers rounded, because Redis versions print different numbers of digits.
fn rounded(value: Value) -> String {
    match value {
        Value::Array(items) => items.into_iter().map(rounded).collect::<Vec<_>>().join(" ") + ";",
        Value::BulkString(text) => {
            let text = String::from_utf8_lossy(&text);
            text.parse::<f64>()
                .map_or_else(|_| text.to_string(), |number| format!("{number:.6}"))
        }
        other => format!("{other:?}"),
    }
}

#[test]
fn searches_and_errors_are_those_of_redis() {
    let redis = RedisServer::start(REFERENCE, "", None);
    let cluster = Cluster::start(1, 16, &[]);
    let mut random = Generator::new(1);
    let mut links = [redis.port, cluster.nodes[0].resp_port].map(connect);
    let mut both = |line: &str| {
        let [theirs, ours] = links.each_mut().map(|link| reply(link, line).map(rounded));
        assert_eq!(theirs, ours, "{line}");
        ours.map_or(0, |text| text.len())
    };
    // The places gather around the date line, the equator and a high latitude.
    let mut point = |at: usize| {
        let [east, north] = [[180.0, 0.0], [0.0, 0.0], [13.0, 72.0]][at % 3]
            .map(|centre| centre + (random.below(2_000_000) as f64 / 1e6 - 1.0).powi(3) * 8.0);
        format!("{} {north}", (east + 180.0) % 360.0 - 180.0)
    };
    for at in (0..3000).step_by(100) {
        both(&format!(
            "GEOADD places {}",
            (at..at + 100)
                .map(|at| format!("{} m{at}", point(at)))
                .collect::<Vec<_>>()
                .join(" ")
        ));
    }
    let mut found = 0;
    for at in 0..120 {
        let point = point(at);
        let size = ["900 m", "70000 ft", "90 km", "300 mi"][at % 4];
        let lines = format!(
            "GEOPOS places m{at} none; GEOHASH places m{at} none; GEODIST places m{at} m2000 km; ZSCORE places m{at}; \
            GEOSEARCH places FROMLONLAT {point} BYRADIUS {size} ASC WITHDIST WITHHASH WITHCOORD; GEOSEARCH places FROMMEMBER m{at} BYBOX 200 {size} DESC; \
            GEORADIUS_RO places {point} {size} COUNT 3; GEORADIUSBYMEMBER places m{at} {size} STOREDIST 1; ZRANGE 1 0 -1 WITHSCORES; \
            GEOSEARCHSTORE 1 places FROMLONLAT {point} BYBOX 50 {size}; ZRANGE 1 0 -1 WITHSCORES"
        );
        found += lines.split("; ").map(&mut both).sum::<usize>();
    }
    assert!(found > 1_000_000, "the searches have found little: {found}");
    let lines = "GEORADIUS places 0 0 30000 km STORE 1; GEORADIUS places 0 0 900 km COUNT 7 ANY STORE 1; GEOADD places XX CH 1 1 m1 2 2 none; \
        GEOADD places NX XX 1 1 a; GEOADD places 181 0 a; GEOADD places 0 86 a; GEOADD places x 0 a; GEOADD places 180 85.05112878 edge; GEOPOS places edge; \
        GEODIST places m1 none; GEODIST places m1 m2 yd; GEOPOS none a; GEORADIUS none 0 0 1 m; GEORADIUS none 0 0 1 m STORE 1; EXISTS 1; \
        GEORADIUS places 0 0 -1 m; GEORADIUS places 0 0 x m; GEORADIUS places 0 0 1 m ANY; GEORADIUS places 0 0 1 m COUNT 0; GEORADIUS_RO places 0 0 1 m STORE 1; \
        GEORADIUS places 0 0 1 m STORE 1 WITHDIST; GEORADIUSBYMEMBER places none 1 m; GEOSEARCH places BYRADIUS 1 m ASC ASC; GEOSEARCH places FROMLONLAT 1 1 ASC ASC; \
        GEOSEARCH places FROMMEMBER m1 FROMLONLAT 1 1 BYRADIUS 1 m; GEOSEARCH places FROMMEMBER m1 BYBOX 1 -1 m; SET text 1; GEOPOS text a";
    lines.split("; ").for_each(|line| {
        both(line);
    });
}
