//! The results of a transaction.

use atomix::Index;
use atomix::resource::encoding::Any;

/// A list of named fields, which becomes a JSON object.
type Row = Vec<(&'static str, Any)>;

/// The result of one part.
#[derive(Debug)]
pub enum Answer {
    /// The operation has no result, or found nothing. Reading a stored `null` produces a row, not this
    /// variant.
    Nothing,
    /// One row.
    One(Row),
    /// A list of rows.
    Many(Vec<Row>),
}

impl Answer {
    pub(super) fn value(value: Any) -> Self {
        Answer::One(vec![("value", value)])
    }

    pub(super) fn item(item: Option<Any>) -> Self {
        item.map_or(Answer::Nothing, Answer::value)
    }

    /// Returns all rows.
    #[must_use]
    pub fn rows(&self) -> &[Row] {
        match self {
            Answer::Nothing => &[],
            Answer::One(row) => std::slice::from_ref(row),
            Answer::Many(rows) => rows,
        }
    }

    fn to_json(&self) -> Any {
        match self {
            Answer::Nothing => Any::Null,
            Answer::One(row) => object(row.clone()),
            Answer::Many(rows) => Any::List(rows.iter().cloned().map(object).collect()),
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

/// Converts the results of several parts to a JSON array.
pub(crate) fn list(answers: &[Answer]) -> Any {
    Any::List(answers.iter().map(Answer::to_json).collect())
}

/// The results of a committed transaction.
#[derive(Debug)]
pub struct Report {
    /// The version shared by all of the transaction's writes, or `None` if its `then` list is empty.
    pub version: Option<Index>,
    /// The entry number at which the transaction checked its conditions and performed its reads.
    pub index: Index,
    /// The results of the `read` list.
    pub reads: Vec<Answer>,
    /// The results of the `then` list.
    pub effects: Vec<Answer>,
}

impl Report {
    /// Returns a JSON object with the fields `done`, `version`, `read` and `then`.
    #[must_use]
    pub fn to_json(&self) -> Any {
        object(vec![
            ("done", Any::Bool(true)),
            ("version", self.version.map_or(Any::Null, |version| integer(version.0))),
            ("read", list(&self.reads)),
            ("then", list(&self.effects)),
        ])
    }
}
