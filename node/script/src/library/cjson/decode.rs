//! Decodes JSON to Lua values, with the leniency and the error texts of Redis's `cjson`.

use mlua::{Error, Result, Value};

use super::settings::{DEPTH_MAX, Settings};
use crate::errors::until_nul;
use crate::library::call::Call;

pub(super) fn decode(call: &Call<'_>, settings: &Settings, text: &[u8]) -> Result<Value> {
    if text.first_chunk::<2>().is_some_and(|start| start.contains(&0)) {
        return Err(Error::runtime("JSON parser does not support UTF-16 or UTF-32"));
    }
    let mut decoder = Decoder {
        call,
        settings,
        text: until_nul(text),
        offset: 0,
        token_start: 0,
    };
    let token = decoder.token()?;
    let value = decoder.value(token, 0)?;
    match decoder.token()? {
        Token::End => Ok(value),
        other => Err(decoder.unexpected("the end", &other)),
    }
}

enum Token {
    Punctuation(u8),
    Scalar(Value),
    End,
    /// Invalid input, with its description.
    Invalid(&'static str),
}

impl Token {
    fn name(&self) -> &'static str {
        match self {
            Token::Punctuation(b'{') => "T_OBJ_BEGIN",
            Token::Punctuation(b'}') => "T_OBJ_END",
            Token::Punctuation(b'[') => "T_ARR_BEGIN",
            Token::Punctuation(b']') => "T_ARR_END",
            Token::Punctuation(b':') => "T_COLON",
            Token::Punctuation(_) => "T_COMMA",
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(description) => description,
        }
    }
}

struct Decoder<'a> {
    call: &'a Call<'a>,
    settings: &'a Settings,
    text: &'a [u8],
    offset: usize,
    /// The offset of the last token, or of the error in it.
    token_start: usize,
}

impl Decoder<'_> {
    fn unexpected(&self, expected: &str, found: &Token) -> Error {
        Error::runtime(format!(
            "Expected {expected} but found {} at character {}",
            found.name(),
            self.token_start + 1
        ))
    }

    fn value(&mut self, token: Token, depth: u32) -> Result<Value> {
        match token {
            Token::Scalar(value) => Ok(value),
            Token::Punctuation(b'{' | b'[') if depth >= self.settings.decode_depth.min(DEPTH_MAX) => {
                let depth = depth + 1;
                let at = self.offset;
                Err(Error::runtime(format!(
                    "Found too many nested data structures ({depth}) at character {at}"
                )))
            }
            Token::Punctuation(b'{') => self.object(depth + 1),
            Token::Punctuation(b'[') => self.array(depth + 1),
            other => Err(self.unexpected("value", &other)),
        }
    }

    fn object(&mut self, depth: u32) -> Result<Value> {
        let table = self.call.lua.create_table()?;
        let mut token = self.token()?;
        if matches!(token, Token::Punctuation(b'}')) {
            return Ok(Value::Table(table));
        }
        loop {
            let Token::Scalar(Value::String(key)) = token else {
                return Err(self.unexpected("object key string", &token));
            };
            let first = match self.token()? {
                Token::Punctuation(b':') => self.token()?,
                other => return Err(self.unexpected("colon", &other)),
            };
            table.raw_set(key, self.value(first, depth)?)?;
            token = match self.token()? {
                Token::Punctuation(b'}') => return Ok(Value::Table(table)),
                Token::Punctuation(b',') => self.token()?,
                other => return Err(self.unexpected("comma or object end", &other)),
            };
        }
    }

    fn array(&mut self, depth: u32) -> Result<Value> {
        let table = self.call.lua.create_table()?;
        let mut token = self.token()?;
        if matches!(token, Token::Punctuation(b']')) {
            return Ok(Value::Table(table));
        }
        for index in 1.. {
            table.raw_seti(index, self.value(token, depth)?)?;
            token = match self.token()? {
                Token::Punctuation(b']') => break,
                Token::Punctuation(b',') => self.token()?,
                other => return Err(self.unexpected("comma or array end", &other)),
            };
        }
        Ok(Value::Table(table))
    }

    fn token(&mut self) -> Result<Token> {
        self.call.context.step_value(0)?;
        while matches!(self.text.get(self.offset), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.offset += 1;
        }
        self.token_start = self.offset;
        let rest = &self.text[self.offset..];
        let (token, length) = match rest {
            [] => (Token::End, 0),
            [byte @ (b'{' | b'}' | b'[' | b']' | b':' | b','), ..] => (Token::Punctuation(*byte), 1),
            [b'"', ..] => return self.string(),
            _ if rest.starts_with(b"true") => (Token::Scalar(Value::Boolean(true)), 4),
            _ if rest.starts_with(b"false") => (Token::Scalar(Value::Boolean(false)), 5),
            _ if rest.starts_with(b"null") => (Token::Scalar(Value::NULL), 4),
            _ => self.number(rest)?,
        };
        self.offset += length;
        Ok(token)
    }

    /// Reads the number at the start of `text`, and returns its length too.
    fn number(&self, text: &[u8]) -> Result<(Token, usize)> {
        let is_regular_start = matches!(text, [b'-' | b'0'..=b'9', ..]);
        let sign = usize::from(matches!(text, [b'-' | b'+', ..]));
        let unsigned = &text[sign..];
        let word = [&b"infinity"[..], b"inf", b"nan"].into_iter().find(|word| {
            unsigned
                .get(..word.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(word))
        });
        let is_extension = text.starts_with(b"+")
            || word.is_some()
            || matches!(unsigned, [b'0', b'x' | b'X' | b'0'..=b'9', ..]);
        let is_accepted = if is_extension {
            self.settings.decodes_invalid_numbers
        } else {
            is_regular_start
        };
        if !is_accepted {
            return Ok((
                Token::Invalid(if is_regular_start {
                    "invalid number"
                } else {
                    "invalid token"
                }),
                0,
            ));
        }
        let (length, number) = if let [b'0', b'x' | b'X', digits @ ..] = unsigned
            && digits.first().is_some_and(u8::is_ascii_hexdigit)
        {
            let length = sign + 2 + numeral_length(digits, u8::is_ascii_hexdigit, b'p');
            let numeral = self.call.lua.create_string(&text[..length])?;
            (length, self.call.lua.coerce_number(Value::String(numeral))?)
        } else {
            let length =
                sign + word.map_or_else(|| numeral_length(unsigned, u8::is_ascii_digit, b'e'), <[u8]>::len);
            (
                length,
                str::from_utf8(&text[..length])
                    .ok()
                    .and_then(|numeral| numeral.parse().ok()),
            )
        };
        Ok((
            number.map_or(Token::Invalid("invalid number"), |number| {
                Token::Scalar(Value::Number(number))
            }),
            length,
        ))
    }

    fn string(&mut self) -> Result<Token> {
        let mut unescaped = Vec::new();
        self.offset += 1;
        loop {
            let rest = &self.text[self.offset..];
            let (plain, rest) = rest.split_at(memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len()));
            self.offset += plain.len();
            let escape = match rest {
                [] => Err("unexpected end of string"),
                [b'"', ..] => {
                    self.offset += 1;
                    let text = if unescaped.is_empty() {
                        plain
                    } else {
                        unescaped.extend_from_slice(plain);
                        &unescaped
                    };
                    return Ok(Token::Scalar(self.call.context.string(self.call.lua, text)?));
                }
                [_, b'u', ..] => unicode_escape(rest).ok_or("invalid unicode escape code"),
                [_, byte @ (b'"' | b'\\' | b'/'), ..] => Ok((char::from(*byte), 2)),
                [_, b'b', ..] => Ok(('\x08', 2)),
                [_, b't', ..] => Ok(('\t', 2)),
                [_, b'n', ..] => Ok(('\n', 2)),
                [_, b'f', ..] => Ok(('\x0c', 2)),
                [_, b'r', ..] => Ok(('\r', 2)),
                _ => Err("invalid escape code"),
            };
            match escape {
                Ok((character, length)) => {
                    self.call.context.append(&mut unescaped, plain)?;
                    unescaped.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                    self.offset += length;
                }
                Err(description) => {
                    self.token_start = self.offset;
                    return Ok(Token::Invalid(description));
                }
            }
        }
    }
}

/// Returns the length of the digits, the fraction and the exponent at the start of `text`.
fn numeral_length(text: &[u8], is_digit: fn(&u8) -> bool, exponent_letter: u8) -> usize {
    let skip = |from: usize, is_digit: fn(&u8) -> bool| {
        from + text[from..].iter().take_while(|byte| is_digit(byte)).count()
    };
    let mut end = skip(0, is_digit);
    if text.get(end) == Some(&b'.') {
        end = skip(end + 1, is_digit);
    }
    if text
        .get(end)
        .is_some_and(|letter| letter.to_ascii_lowercase() == exponent_letter)
    {
        let digits = end + 1 + usize::from(matches!(text.get(end + 1), Some(b'+' | b'-')));
        if text.get(digits).is_some_and(u8::is_ascii_digit) {
            end = skip(digits, u8::is_ascii_digit);
        }
    }
    end
}

/// Decodes the `\u` escape or the surrogate pair at the start of `text`, and returns its length too.
fn unicode_escape(text: &[u8]) -> Option<(char, usize)> {
    let unit = |offset: usize| {
        let digits = text.get(offset..offset + 6)?.strip_prefix(b"\\u")?;
        digits.iter().try_fold(0, |unit, &digit| {
            Some(unit << 4 | char::from(digit).to_digit(16)? as u16)
        })
    };
    let character = char::decode_utf16([Some(unit(0)?), unit(6)].into_iter().flatten())
        .next()?
        .ok()?;
    Some((character, 6 * character.len_utf16()))
}
