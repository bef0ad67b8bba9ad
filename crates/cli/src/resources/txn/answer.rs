//! The results of a transaction, as lines or as JSON.

use atomix::Index;
use atomix::resource::encoding::Any;

use super::plan::Place;
use crate::exit::say;
use crate::output::text::field;

/// Named fields: an object in JSON, and otherwise a line with tabs.
type Row = Vec<(&'static str, Any)>;

/// The result of one part.
pub(super) enum Answer {
    /// The part has no result, or has found nothing. A stored `null` is a row.
    Nothing,
    One(Row),
    Many(Vec<Row>),
}

impl Answer {
    pub(super) fn value(value: Any) -> Self {
        Answer::One(vec![("value", value)])
    }

    pub(super) fn item(item: Option<Any>) -> Self {
        item.map_or(Answer::Nothing, Answer::value)
    }

    fn rows(&self) -> &[Row] {
        match self {
            Answer::Nothing => &[],
            Answer::One(row) => std::slice::from_ref(row),
            Answer::Many(rows) => rows,
        }
    }

    fn into_json(self) -> Any {
        match self {
            Answer::Nothing => Any::Null,
            Answer::One(row) => object(row),
            Answer::Many(rows) => Any::List(rows.into_iter().map(object).collect()),
        }
    }
}

pub(super) fn integer(number: impl Into<i128>) -> Any {
    let number = number.into();
    u128::try_from(number).map_or(Any::Negative(number), Any::Unsigned)
}

fn object(row: Row) -> Any {
    Any::Map(row.into_iter().map(|(name, value)| (Any::Text(name.into()), value)).collect())
}

/// The results of a transaction that was done.
pub(super) struct Report {
    /// Version of all its writes. `None` if it has no effects.
    pub(super) version: Option<Index>,
    pub(super) reads: Vec<Answer>,
    pub(super) effects: Vec<Answer>,
}

impl Report {
    pub(super) fn print(self, is_json: bool) {
        if is_json {
            let list = |answers: Vec<Answer>| Any::List(answers.into_iter().map(Answer::into_json).collect());
            let report = object(vec![
                ("done", Any::Bool(true)),
                ("version", self.version.map_or(Any::Null, |version| integer(version.0))),
                ("read", list(self.reads)),
                ("then", list(self.effects)),
            ]);
            return say!("{}", field(&report, true));
        }
        for (list, answers) in [("read", &self.reads), ("then", &self.effects)] {
            for (position, answer) in answers.iter().enumerate() {
                for row in answer.rows() {
                    let fields = Vec::from_iter(row.iter().map(|(_, value)| field(value, false)));
                    say!("{list}[{position}]\t{}", fields.join("\t"));
                }
            }
        }
        if let Some(version) = self.version {
            say!("version\t{version}");
        }
    }
}

/// Returns the line of JSON for a condition that does not hold.
pub(super) fn unmet(place: &Place) -> String {
    format!("{{\"done\":false,\"unmet\":\"{}\"}}\n", place.name)
}
