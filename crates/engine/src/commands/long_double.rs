//! The arithmetic of INCRBYFLOAT: binary floating point numbers with 64 significant bits.
//!
//! Redis computes with the processor's 80-bit `long double` and shows 17 digits after the point. That hides the
//! error of nearly every decimal number that people add up: ten times 0.1 is 1. Rust has no such type, so
//! here is as much of it as INCRBYFLOAT and INCREX need: reading, adding, writing, each rounded to the nearest number, and to an
//! even one half way between two.
//!
//! Reading goes by whole numbers. `d` digits with the exponent `k` are `d · 5^k · 2^k`; the power of five is
//! multiplied in or divided out exactly, and the power of two only moves the point.

use std::cmp::Ordering;
use std::fmt;

/// The maximum length of a number's text, in bytes.
const MAX_TEXT: usize = 5 * 1024 - 1;
/// The exponent of the last bit of the smallest and of the largest numbers.
const MIN_EXPONENT: i32 = -16_445;
const MAX_EXPONENT: i32 = 16_383 - 63;
/// The limit on a decimal number's digits before the point, and on its leading zeros after it; beyond it the number is
/// too large or too small.
const MAX_PLACES: i64 = 5000;
/// The exponent of the largest power of five that fits in 64 bits.
const FIVES: u32 = 27;
/// 10^17, since 17 digits are printed after the point.
const FRACTION: u128 = 100_000_000_000_000_000;

/// A finite number: `mantissa · 2^exponent`. All but the very smallest have the mantissa's highest bit set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Finite {
    negative: bool,
    mantissa: u64,
    exponent: i32,
}

/// An 80-bit floating point number that is not a NaN.
#[derive(Clone, Copy, Debug)]
pub struct LongDouble(Option<Finite>);

impl LongDouble {
    /// The number zero.
    pub const ZERO: LongDouble =
        LongDouble(Some(Finite { negative: false, mantissa: 0, exponent: MIN_EXPONENT }));

    /// The largest finite number.
    pub const MAX: LongDouble =
        LongDouble(Some(Finite { negative: false, mantissa: u64::MAX, exponent: MAX_EXPONENT }));

    /// Whether the number is not an infinity.
    pub fn is_finite(self) -> bool {
        self.0.is_some()
    }

    /// The number with the opposite sign.
    pub const fn negated(self) -> LongDouble {
        match self.0 {
            Some(number) => LongDouble(Some(Finite { negative: !number.negative, ..number })),
            None => self,
        }
    }

    /// Reads what strtold reads, without blanks around it: decimal and hexadecimal numbers and infinity. `None` for
    /// any other text, a NaN, and numbers that are too large or too small.
    pub fn parse(text: &[u8]) -> Option<LongDouble> {
        if text.len() > MAX_TEXT {
            return None;
        }
        let (negative, digits) = match text {
            [b'-', digits @ ..] => (true, digits),
            [b'+', digits @ ..] | digits => (false, digits),
        };
        if digits.eq_ignore_ascii_case(b"inf") || digits.eq_ignore_ascii_case(b"infinity") {
            return Some(LongDouble(None));
        }
        let number = match digits {
            [b'0', b'x' | b'X', digits @ ..] => hexadecimal(digits)?,
            digits => decimal(digits)?,
        };
        Some(LongDouble(Some(Finite { negative, ..number })))
    }

    /// The nearest double; `None` for an infinity.
    pub fn to_f64(self) -> Option<f64> {
        let Finite { negative, mantissa, exponent } = self.0?;
        // Scale in two steps, since the power of two alone may lie outside of a double's range.
        let size = mantissa as f64 * 2f64.powi(exponent / 2) * 2f64.powi(exponent - exponent / 2);
        Some(if negative { -size } else { size })
    }

    /// The sum of two numbers; `None` if it is infinite or not a number.
    pub fn plus(self, other: LongDouble) -> Option<LongDouble> {
        /// The number of bits by which the larger operand is shifted up, so that the bits that the smaller one loses
        /// cannot matter.
        const ROOM: i32 = 63;
        let (mut a, mut b) = (self.0?, other.0?);
        if a.exponent < b.exponent {
            (a, b) = (b, a);
        }
        let apart = (a.exponent - b.exponent) as u32;
        let large = u128::from(a.mantissa) << ROOM;
        let whole = u128::from(b.mantissa) << ROOM;
        let small = whole.checked_shr(apart).unwrap_or(0);
        let lost = small.checked_shl(apart).unwrap_or(0) != whole;
        let (negative, sum) = if a.negative == b.negative {
            (a.negative, large + small)
        } else if large >= small {
            // The bits lost from the smaller number reduce the difference.
            (a.negative, large - small - u128::from(lost))
        } else {
            (b.negative, small - large)
        };
        let sum = round(sum, a.exponent - ROOM, lost)?;
        Some(LongDouble(Some(Finite { negative, ..sum })))
    }
}

impl PartialEq for LongDouble {
    fn eq(&self, other: &LongDouble) -> bool {
        self.partial_cmp(other) == Some(Ordering::Equal)
    }
}

impl PartialOrd for LongDouble {
    /// Positive and negative zero are equal. An infinity is stored without a sign, so it does not compare with finite
    /// numbers.
    fn partial_cmp(&self, other: &LongDouble) -> Option<Ordering> {
        let rank = |Finite { negative, mantissa, exponent }| {
            let size = i128::from(exponent - MIN_EXPONENT) << 64 | i128::from(mantissa);
            if negative { -size } else { size }
        };
        (self.is_finite() == other.is_finite()).then(|| self.0.map(rank).cmp(&other.0.map(rank)))
    }
}

impl fmt::Display for LongDouble {
    /// Prints at most 17 digits after the point, without trailing zeros or an exponent.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Finite { negative, mantissa, exponent }) = self.0 else { return f.write_str("inf") };
        if exponent >= 0 {
            let mut whole = Natural(vec![mantissa]);
            whole.shift_left(exponent as u32);
            return write!(f, "{}{}", if negative { "-" } else { "" }, whole.into_decimal());
        }
        let scaled = halve(u128::from(mantissa) * FRACTION, exponent.unsigned_abs(), false);
        if negative && scaled != 0 {
            f.write_str("-")?;
        }
        let (whole, fraction) = (scaled / FRACTION, scaled % FRACTION);
        let digits = format!("{fraction:017}");
        match digits.trim_end_matches('0') {
            "" => write!(f, "{whole}"),
            digits => write!(f, "{whole}.{digits}"),
        }
    }
}

/// `value / 2^times`, rounded. `more` says that the value is a little larger.
fn halve(value: u128, times: u32, more: bool) -> u128 {
    if times == 0 || times > u128::BITS {
        return if times == 0 { value } else { 0 };
    }
    let kept = value.checked_shr(times).unwrap_or(0);
    let rest = value - kept.checked_shl(times).unwrap_or(0);
    let half = 1 << (times - 1);
    kept + u128::from(rest > half || rest == half && (more || kept % 2 == 1))
}

/// The number nearest to `value · 2^exponent`, where `more` says that the value is a little larger; it then has more
/// than 64 bits. `None` if the result is too large.
fn round(value: u128, exponent: i32, more: bool) -> Option<Finite> {
    if value == 0 {
        return LongDouble::ZERO.0;
    }
    let bits = (u128::BITS - value.leading_zeros()) as i32;
    let surplus = (bits - 64).max(MIN_EXPONENT - exponent);
    let (mut mantissa, mut exponent) = (value, exponent + surplus);
    if surplus < 0 {
        mantissa <<= -surplus;
    } else {
        mantissa = halve(value, surplus as u32, more);
        if mantissa >> 64 != 0 {
            mantissa >>= 1;
            exponent += 1;
        }
    }
    (exponent <= MAX_EXPONENT).then_some(Finite { negative: false, mantissa: mantissa as u64, exponent })
}

/// Splits a number at the letter of its exponent, and its digits at the point. Returns the digits without the point,
/// how many followed it, and the exponent.
fn parts(text: &[u8], letter: u8, is_digit: fn(&u8) -> bool) -> Option<(Vec<u8>, i64, i64)> {
    let end = text.iter().position(|byte| byte.eq_ignore_ascii_case(&letter)).unwrap_or(text.len());
    let (number, exponent) = text.split_at(end);
    let exponent = match exponent {
        [] => 0,
        [_, exponent @ ..] => {
            let (negative, digits) = match exponent {
                [b'-', digits @ ..] => (true, digits),
                [b'+', digits @ ..] | digits => (false, digits),
            };
            if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
                return None;
            }
            let size =
                digits.iter().fold(0i64, |sum, digit| (sum * 10 + i64::from(digit - b'0')).min(1 << 40));
            if negative { -size } else { size }
        }
    };
    let point = number.iter().position(|byte| *byte == b'.').unwrap_or(number.len());
    let (whole, fraction) = number.split_at(point);
    let fraction = fraction.get(1..).unwrap_or_default();
    let digits = [whole, fraction].concat();
    (!digits.is_empty() && digits.iter().all(is_digit)).then_some((digits, fraction.len() as i64, exponent))
}

fn decimal(text: &[u8]) -> Option<Finite> {
    let (digits, behind, exponent) = parts(text, b'e', u8::is_ascii_digit)?;
    let Some(first) = digits.iter().position(|digit| *digit != b'0') else { return LongDouble::ZERO.0 };
    let last = digits.iter().rposition(|digit| *digit != b'0').unwrap_or(first);
    let exponent = exponent - behind + (digits.len() - 1 - last) as i64;
    let digits = &digits[first..=last];
    if (digits.len() as i64 + exponent).abs() > MAX_PLACES {
        return None;
    }
    let mut number = Natural::default();
    digits.iter().for_each(|digit| number.multiply_add(10, u64::from(digit - b'0')));
    // The earlier range checks keep the exponent within 32 bits.
    let exponent = exponent as i32;
    let fives = exponent.unsigned_abs();
    let powers = || (0..fives).step_by(FIVES as usize).map(move |from| 5u64.pow((fives - from).min(FIVES)));
    if exponent >= 0 {
        powers().for_each(|power| number.multiply_add(power, 0));
        return number.rounded(exponent, false);
    }
    // Shift in enough bits that more than 64 are left after the division: a factor of 5 takes less than 7/3 bits.
    let more_bits = ((fives * 7).div_ceil(3 * 64) + 1) * 64;
    number.shift_left(more_bits);
    let mut rest = false;
    for power in powers() {
        rest |= number.divide(power) != 0;
    }
    number.rounded(exponent - more_bits as i32, rest)
}

fn hexadecimal(text: &[u8]) -> Option<Finite> {
    let (digits, behind, exponent) = parts(text, b'p', u8::is_ascii_hexdigit)?;
    let mut number = Natural::default();
    for digit in digits {
        number.multiply_add(16, u64::from(char::from(digit).to_digit(16)?));
    }
    if number.0.is_empty() {
        return LongDouble::ZERO.0;
    }
    // An exponent of 2^20 or more in either direction is out of range, however many digits there are.
    let exponent = i32::try_from(exponent - 4 * behind).ok().filter(|exponent| exponent.abs() < 1 << 20)?;
    number.rounded(exponent, false)
}

/// A natural number of any size: words of 64 bits, the lowest first, none of them a leading zero.
#[derive(Debug, Default)]
struct Natural(Vec<u64>);

impl Natural {
    fn multiply_add(&mut self, factor: u64, summand: u64) {
        let mut carry = summand;
        for word in &mut self.0 {
            let product = u128::from(*word) * u128::from(factor) + u128::from(carry);
            (*word, carry) = (product as u64, (product >> 64) as u64);
        }
        if carry != 0 {
            self.0.push(carry);
        }
    }

    /// Divides the number in place, and returns the remainder.
    fn divide(&mut self, divisor: u64) -> u64 {
        let mut rest = 0;
        for word in self.0.iter_mut().rev() {
            let part = u128::from(rest) << 64 | u128::from(*word);
            // The remainder is smaller than the divisor, so the quotient fits.
            (*word, rest) = ((part / u128::from(divisor)) as u64, (part % u128::from(divisor)) as u64);
        }
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
        rest
    }

    fn shift_left(&mut self, bits: u32) {
        self.multiply_add(1 << (bits % 64), 0);
        let words = (bits / 64) as usize;
        self.0.splice(0..0, std::iter::repeat_n(0, words));
    }

    /// The number nearest to `self · 2^exponent`, rounded as by [`round`]; `None` if it is too large or too small.
    fn rounded(&self, exponent: i32, more: bool) -> Option<Finite> {
        // If there are words below the two highest, those two have more than 64 bits.
        let (low, high) = self.0.split_at(self.0.len().saturating_sub(2));
        let value = high.iter().rev().fold(0, |value, word| value << 64 | u128::from(*word));
        let more = more || low.iter().any(|word| *word != 0);
        let number = round(value, exponent + 64 * low.len() as i32, more)?;
        (number.mantissa != 0).then_some(number)
    }

    fn into_decimal(mut self) -> String {
        /// The exponent of the largest power of ten that fits in 64 bits.
        const DIGITS: usize = 19;
        let mut groups = Vec::new();
        while !self.0.is_empty() {
            groups.push(self.divide(10u64.pow(DIGITS as u32)));
        }
        let first = groups.pop().unwrap_or(0);
        groups.iter().rev().fold(first.to_string(), |text, group| format!("{text}{group:019}"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sum(a: &str, b: &str) -> Option<String> {
        let (a, b) = (LongDouble::parse(a.as_bytes())?, LongDouble::parse(b.as_bytes())?);
        a.plus(b).map(|sum| sum.to_string())
    }

    #[test]
    fn sums_are_those_of_redis() {
        // The expected sums are the replies of redis-server 7.0.
        let cases = [
            ("0.1", "0.2", "0.3"),
            ("3.0e3", "200", "3200"),
            ("9007199254740993", "0", "9007199254740993"),
            ("1234567890123456789", "1", "1234567890123456790"),
            ("18446744073709551615", "1", "18446744073709551616"),
            ("18446744073709551616", "1", "18446744073709551616"),
            ("1", "-1", "0"),
            ("-1e-30", "0", "0"),
            ("-0", "0", "0"),
            ("1e-17", "0", "0.00000000000000001"),
            ("0x1.8p3", "0x10", "28"),
            (".5", "5.", "5.5"),
            ("1e22", "0", "10000000000000000000000"),
        ];
        for (a, b, expected) in cases {
            assert_eq!(sum(a, b).as_deref(), Some(expected), "{a} + {b}");
        }
    }

    #[test]
    fn decimal_sums_do_not_drift() {
        let tenth = LongDouble::parse(b"0.1").unwrap();
        let mut total = LongDouble::ZERO;
        for n in 1..=10 {
            total = total.plus(tenth).unwrap();
            let expected = if n == 10 { "1".to_string() } else { format!("0.{n}") };
            assert_eq!(total.to_string(), expected);
        }
    }

    #[test]
    fn the_ends_of_the_range() {
        assert_eq!(sum("inf", "1"), None);
        assert_eq!(sum("-inf", "inf"), None);
        assert_eq!(sum("1.18e4932", "1.18e4932"), None);
        assert_eq!(sum("1.18e4932", "0").unwrap().len(), 4933);
        assert!(LongDouble::parse(b"3.7e-4951").is_some());
        assert_eq!(sum("0e99999999999999999999", "0").unwrap(), "0");
        let long = [b"0.".as_slice(), &vec![b'3'; MAX_TEXT - 2]].concat();
        assert_eq!(LongDouble::parse(&long).unwrap().to_string(), "0.33333333333333333");
        let too_long = [long.as_slice(), b"3"].concat();
        for text in [b"1e4933".as_slice(), b"1e-4952", b"1e99999999999999999999", b"0x1p-99999", &too_long] {
            assert_eq!(LongDouble::parse(text), None, "{}", text.escape_ascii());
        }
    }

    #[test]
    fn what_is_no_number() {
        for text in
            ["", "-", ".", "e5", "1e", "1e+", "1.2.3", " 1", "1 ", "nan", "0x", "0xg", "1_0", "--1", "infi"]
        {
            assert_eq!(LongDouble::parse(text.as_bytes()), None, "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn whole_numbers_are_exact(a in any::<i64>(), b in any::<i64>()) {
            let exact = i128::from(a) + i128::from(b);
            prop_assert_eq!(sum(&a.to_string(), &b.to_string()).unwrap(), exact.to_string());
        }

        #[test]
        fn any_text_is_read_or_refused(text in "[-+]?[0-9a-fx.]{0,30}([ep][-+]?[0-9]{0,6})?", other in "[0-9.]{1,9}") {
            let _ = sum(&text, &other);
        }
    }
}
