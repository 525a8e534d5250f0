//! Reads the common name from the subject of an X.509 certificate. The TLS library verifies the certificate.

use super::validity::{SEQUENCE, element, from_validity};

const SET: u8 = 0x31;
const OBJECT_IDENTIFIER: u8 = 0x06;
const UTF8_STRING: u8 = 0x0c;
const PRINTABLE_STRING: u8 = 0x13;
const IA5_STRING: u8 = 0x16;
/// The encoding of 2.5.4.3, which identifies the common name.
const COMMON_NAME: [u8; 3] = [0x55, 0x04, 0x03];

/// Returns the common name of the DER `certificate`. Returns `None` if the certificate cannot be parsed, or
/// does not have exactly one common name in UTF-8 or ASCII.
pub fn common_name(certificate: &[u8]) -> Option<&str> {
    let mut fields = from_validity(certificate)?;
    element(&mut fields, SEQUENCE)?;
    let mut subject = element(&mut fields, SEQUENCE)?;
    let mut found = None;
    while !subject.is_empty() {
        let mut attributes = element(&mut subject, SET)?;
        while !attributes.is_empty() {
            let mut attribute = element(&mut attributes, SEQUENCE)?;
            if element(&mut attribute, OBJECT_IDENTIFIER)? == COMMON_NAME {
                if found.is_some() {
                    return None;
                }
                found = Some(attribute);
            }
        }
    }
    let mut value = found?;
    let tag = *value
        .first()
        .filter(|tag| [UTF8_STRING, PRINTABLE_STRING, IA5_STRING].contains(tag))?;
    std::str::from_utf8(element(&mut value, tag)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    fn name_in(subject: &[(DnType, &str)]) -> Option<String> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for (kind, value) in subject {
            params.distinguished_name.push(kind.clone(), *value);
        }
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        common_name(certificate.der()).map(str::to_owned)
    }

    #[test]
    fn only_a_single_common_name_counts() {
        let organization = (DnType::OrganizationName, "org");
        let name = (DnType::CommonName, "app");
        assert_eq!(name_in(&[organization.clone(), name.clone()]).unwrap(), "app");
        assert_eq!(name_in(&[organization]), None);
        assert_eq!(
            name_in(&[name, (DnType::CustomDnType(vec![2, 5, 4, 3]), "admin")]),
            None
        );
    }
}
