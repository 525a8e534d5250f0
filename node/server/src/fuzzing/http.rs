//! The fuzz targets for the credentials of an HTTP login, and for the keys in the queries of the status page.

use crate::admin::key_text::{stored_key, unescape};
use crate::gateway::http::login::basic_credentials;
use crate::gateway::page::space_query;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use flotilla_router::slow::escape_key;

/// Decodes the value of an `Authorization` header, and checks that the credentials survive a round trip.
pub fn http_login(data: &[u8]) -> bool {
    let Some((name, password)) = basic_credentials(data) else {
        return false;
    };
    assert_eq!(
        basic_credentials(&header(&name, &password)),
        Some((name, password))
    );
    true
}

/// Returns valid values of the header, to seed the fuzzer.
pub fn http_login_seeds() -> Vec<Vec<u8>> {
    vec![header("", b""), header("prometheus", b"a:b\xff")]
}

fn header(name: &str, password: &[u8]) -> Vec<u8> {
    let encoded = STANDARD.encode([name.as_bytes(), b":", password].concat());
    format!("Basic {encoded}").into_bytes()
}

/// Decodes the text of a key, alone and in a query, and checks that the key survives a round trip through the text
/// that the page shows.
pub fn page_key(data: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(data) else {
        return false;
    };
    space_query(text);
    let key = stored_key(text, unescape).ok();
    let query = space_query(&format!("prefix={}", URL_SAFE_NO_PAD.encode(data)));
    assert_eq!(query.map(|query| query.within), key);
    let Some(key) = key else {
        return false;
    };
    assert_eq!(stored_key(&escape_key(&key), unescape), Ok(key));
    true
}

/// Returns valid texts of keys, to seed the fuzzer.
pub fn page_key_seeds() -> Vec<Vec<u8>> {
    let texts = [
        r"\db3:cart:\xff\\\n",
        r"\xff\x00",
        "prefix=YTo&maxAgeMs=5&exact=true",
    ];
    texts.map(|text| text.as_bytes().to_vec()).into()
}
