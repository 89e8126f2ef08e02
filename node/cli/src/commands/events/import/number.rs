//! Numbers with a decimal point or a decimal comma.

/// The character before the decimals. The other one can separate thousands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum DecimalMark {
    Point,
    Comma,
}

pub(super) struct Numbers {
    given: Option<DecimalMark>,
    /// Spreadsheets that separate cells with semicolons usually write decimal commas.
    has_semicolons: bool,
    /// Whether the file has a value in which this can only be the decimal mark.
    has_decimal_point: bool,
    has_decimal_comma: bool,
}

impl Numbers {
    pub(super) fn new(given: Option<DecimalMark>, has_semicolons: bool) -> Self {
        Self {
            given,
            has_semicolons,
            has_decimal_point: false,
            has_decimal_comma: false,
        }
    }

    /// Learns the file's decimal mark. All values are observed before the first is parsed.
    pub(super) fn observe(&mut self, text: &str) {
        if !may_be_thousands(text) && finite(&text.replace(',', ".")).is_some() {
            self.has_decimal_point |= text.contains('.');
            self.has_decimal_comma |= text.contains(',');
        }
    }

    pub(super) fn parse(&self, text: &str) -> Result<f64, String> {
        let number = match self.given {
            // Postgres writes booleans as t and f.
            _ if text == "t" || text.eq_ignore_ascii_case("true") => Some(1.0),
            _ if text == "f" || text.eq_ignore_ascii_case("false") => Some(0.0),
            Some(DecimalMark::Point) => grouped(text, '.', ','),
            Some(DecimalMark::Comma) => grouped(text, ',', '.'),
            None if !self.has_semicolons => finite(text),
            None if self.is_ambiguous(text) => {
                return Err(format!(
                    "the mark in the value {text:?} may separate thousands or decimals; pass \
                     --decimal comma or --decimal point"
                ));
            }
            None => finite(&text.replace(',', ".")),
        };
        number.ok_or_else(|| {
            let is_formatted = grouped(text, '.', ',')
                .or(grouped(text, ',', '.'))
                .is_some();
            let remedy = match is_formatted {
                true => "pass the file's decimal mark as --decimal comma or --decimal point",
                false => "write only a number, or leave it empty",
            };
            format!(
                "value must be a number, not {}; {remedy}",
                super::report::quoted(text)
            )
        })
    }

    fn is_ambiguous(&self, text: &str) -> bool {
        let is_comma = text.contains(',');
        let is_the_files_mark =
            self.has_decimal_comma == is_comma && self.has_decimal_point != is_comma;
        may_be_thousands(text) && !is_the_files_mark
    }
}

fn finite(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

fn may_be_thousands(text: &str) -> bool {
    let parts = text.trim_start_matches('-').split_once(['.', ',']);
    parts.is_some_and(|(whole, rest)| {
        rest.len() == 3 && rest.parse::<u32>().is_ok() && matches!(whole.parse(), Ok(1..=999_u32))
    })
}

/// Parses a number whose thousands may be separated, but only in groups of three.
fn grouped(text: &str, decimal: char, thousands: char) -> Option<f64> {
    let (whole, fraction) = text.split_once(decimal).unwrap_or((text, ""));
    let groups: Vec<_> = whole
        .split([thousands, ' ', '\'', '\u{a0}', '\u{202f}'])
        .collect();
    if groups.len() > 1 {
        let first = groups[0].trim_start_matches('-').parse();
        if !matches!(first, Ok(1..=999_u32)) || groups[1..].iter().any(|group| group.len() != 3) {
            return None;
        }
    }
    match fraction {
        "" => finite(&groups.concat()),
        _ => finite(&format!("{}.{fraction}", groups.concat())),
    }
}
