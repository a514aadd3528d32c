//! How an entry stores the date on which its login expires.
//!
//! The value is a string, because some readers of a payload take an entry for a map of strings.

/// The member of an entry that has the date, in the form `2027-03-01T12:00:00Z`.
pub(super) const MEMBER: &str = "secrets.pi/expires";

/// Reads a date, in milliseconds since the Unix epoch. `None` unless it is a valid time after that.
pub(super) fn parse(text: &str) -> Option<i64> {
    const FORM: &str = "0000-00-00T00:00:00Z";
    let fits = |(byte, form): (u8, u8)| if form == b'0' { byte.is_ascii_digit() } else { byte == form };
    if text.len() != FORM.len() || !text.bytes().zip(FORM.bytes()).all(fits) {
        return None;
    }
    let numbers =
        Vec::from_iter(text.split(['-', 'T', ':', 'Z']).filter_map(|part| part.parse::<i64>().ok()));
    let [year, month, day, hour @ 0..24, minute @ 0..60, second @ 0..60] = numbers[..] else { return None };

    let leap_days_until = |year: i64| year / 4 - year / 100 + year / 400;
    let february = 28 + leap_days_until(year) - leap_days_until(year - 1);
    let months = [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let (this_month, earlier_months) = months.get(..usize::try_from(month).ok()?)?.split_last()?;

    let earlier_years = (year - 1970) * 365 + leap_days_until(year - 1) - leap_days_until(1969);
    let days = earlier_years + earlier_months.iter().sum::<i64>() + day - 1;
    let seconds = ((days * 24 + hour) * 60 + minute) * 60 + second;
    ((1..=*this_month).contains(&day) && seconds > 0).then_some(seconds * 1_000)
}
