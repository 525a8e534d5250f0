//! The fuzz target for the credentials of an HTTP login.

use crate::gateway::http::login::basic_credentials;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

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
