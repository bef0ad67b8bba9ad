//! Parses the arguments of `#[resource(...)]`.

use proc_macro2::Span;
use syn::parse::{Parse, ParseStream};
use syn::{Error, ExprArray, Ident, LitInt, LitStr, Result, Token, Type, Visibility};

/// The parsed arguments of `#[resource(...)]`.
pub(crate) struct Arguments {
    pub(crate) kind: LitStr,
    pub(crate) visibility: Visibility,
    pub(crate) handle: Ident,
    pub(crate) event: Option<Type>,
    pub(crate) revision: Option<LitInt>,
    pub(crate) right: Option<Ident>,
    pub(crate) readers: Option<ExprArray>,
    pub(crate) frees: Option<ExprArray>,
}

const EXAMPLE: &str = "`#[resource(kind = \"theatre/hall\", handle = DistributedHall)]`";

pub(crate) fn parse(input: ParseStream<'_>) -> Result<Arguments> {
    let mut kind = None;
    let mut handle = None;
    let mut event = None;
    let mut revision = None;
    let mut right = None;
    let mut readers = None;
    let mut frees = None;
    while !input.is_empty() {
        let name: Ident = input.parse()?;
        if !["kind", "handle", "event", "revision", "right", "readers", "frees"]
            .iter()
            .any(|known| name == known)
        {
            let known = "unknown argument; expected `kind`, `handle`, `event`, `revision`, `right`, \
                         `readers` or `frees`";
            return Err(Error::new(name.span(), known));
        }
        input
            .parse::<Token![=]>()
            .map_err(|error| Error::new(error.span(), format!("`{name}` needs a value, as in {EXAMPLE}")))?;
        let is_new = match name.to_string().as_str() {
            "kind" => kind.replace(parse_kind(input)?).is_none(),
            "handle" => handle.replace((input.parse::<Visibility>()?, input.parse::<Ident>()?)).is_none(),
            "event" => event.replace(Type::parse(input)?).is_none(),
            "right" => right.replace(input.parse::<Ident>()?).is_none(),
            "readers" => readers.replace(input.parse::<ExprArray>()?).is_none(),
            "frees" => frees.replace(input.parse::<ExprArray>()?).is_none(),
            _ => revision.replace(input.parse::<LitInt>()?).is_none(),
        };
        if !is_new {
            return Err(Error::new(name.span(), format!("`{name}` is given twice; remove one")));
        }
        if !input.is_empty() {
            input.parse::<Token![,]>()?;
        }
    }
    let missing = |what: &str| {
        Error::new(Span::call_site(), format!("`{what}` is missing; write the attribute as in {EXAMPLE}"))
    };
    let (visibility, handle) = handle.ok_or_else(|| missing("handle"))?;
    let visibility = match visibility {
        Visibility::Inherited => Visibility::Public(Token![pub](handle.span())),
        written => written,
    };
    Ok(Arguments {
        kind: kind.ok_or_else(|| missing("kind"))?,
        visibility,
        handle,
        event,
        revision,
        right,
        readers,
        frees,
    })
}

fn parse_kind(input: ParseStream<'_>) -> Result<LitStr> {
    let kind: LitStr = input.parse().map_err(|error| {
        Error::new(error.span(), "`kind` must be a string literal, such as \"theatre/hall\"")
    })?;
    let problem = match kind.value().as_str() {
        "" => "`kind` can't be empty; use a name such as \"theatre/hall\"",
        kind if kind.starts_with("std/") => {
            "the prefix `std/` is reserved for Atomix; start `kind` with your application's name, as in \
             \"theatre/hall\""
        }
        _ => return Ok(kind),
    };
    Err(Error::new(kind.span(), problem))
}
