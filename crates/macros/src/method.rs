//! Parses and validates a single method that has a *marker* attribute, such as `#[command(1)]`.

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::parse::{ParseStream, Parser};
use syn::punctuated::Punctuated;
use syn::spanned::Spanned;
use syn::{
    Attribute, Error, FnArg, GenericArgument, Ident, ImplItemFn, LitInt, Meta, Pat, PathArguments, Result,
    ReturnType, Safety, Signature, Token, Type,
};

/// The names of the marker attributes.
const MARKERS: [&str; 8] = [
    "command",
    "query",
    "timer_fired",
    "session_ended",
    "cluster_restored",
    "participants",
    "held_tokens",
    "create",
];
/// The names that operations can't use, because the generated handle uses them for its own methods.
const HANDLE_METHODS: [&str; 7] =
    ["operations", "open", "path", "events", "with_consistency", "clone", "from_handle"];

/// The role that a marker assigns to a method.
#[expect(
    clippy::large_enum_variant,
    reason = "only a few of these values exist, and each is moved only once"
)]
pub(crate) enum Role {
    Operation(Operation),
    TimerFired(Ident),
    SessionEnded(Ident),
    ClusterRestored(Ident),
    Participants(Ident),
    HeldTokens(Ident),
    Create(Create),
}

/// A command or query.
pub(crate) struct Operation {
    pub(crate) number: u16,
    /// The location of the number in the source, for error messages.
    pub(crate) number_span: Span,
    pub(crate) is_command: bool,
    /// The flags that follow the number, such as `repeatable`.
    pub(crate) flags: Vec<Ident>,
    pub(crate) name: Ident,
    /// The `doc` and `deprecated` attributes, which are copied to the handle's method.
    pub(crate) attributes: Vec<Attribute>,
    pub(crate) takes_context: bool,
    pub(crate) arguments: Vec<Argument>,
    pub(crate) reply: Type,
    /// `T` and `E`, if the return type is `Result<T, E>`.
    pub(crate) result: Option<(Type, Type)>,
}

/// An argument of an operation.
pub(crate) struct Argument {
    pub(crate) name: Ident,
    pub(crate) written: Type,
    /// `T`, if the argument is an `Opaque<T>`.
    pub(crate) opaque: Option<Type>,
}

/// The `#[create]` method, which constructs the initial state.
pub(crate) struct Create {
    pub(crate) name: Ident,
    pub(crate) configuration: Option<Type>,
    pub(crate) can_fail: bool,
}

/// Removes a method's marker attribute and returns it, if there is one. Fails if there are several.
pub(crate) fn take_marker(method: &mut ImplItemFn) -> Result<Option<Attribute>> {
    let is_marker = |attribute: &Attribute| MARKERS.iter().any(|marker| attribute.path().is_ident(marker));
    let (mut markers, others): (Vec<_>, Vec<_>) = method.attrs.drain(..).partition(is_marker);
    method.attrs = others;
    match markers.len() {
        0 | 1 => Ok(markers.pop()),
        _ => Err(Error::new_spanned(
            &markers[1],
            "a method can have only one of these attributes; remove the others",
        )),
    }
}

impl Role {
    /// Parses a method according to its marker. `next` is the lowest unused operation number, for error
    /// messages.
    pub(crate) fn parse(marker: &Attribute, method: &ImplItemFn, next: u16) -> Result<Self> {
        let signature = &method.sig;
        let is = |name| marker.path().is_ident(name);
        check_plain(signature)?;
        if is("command") || is("query") {
            return Operation::parse(marker, is("command"), method, next).map(Role::Operation);
        }
        if !matches!(marker.meta, Meta::Path(_)) {
            return Err(Error::new_spanned(
                marker,
                "this attribute doesn't take an argument; only commands and queries are numbered",
            ));
        }
        let name = signature.ident.clone();
        if is("create") {
            return Create::parse(signature).map(Role::Create);
        }
        if is("participants") {
            if !takes_self(signature, false) || signature.inputs.len() != 2 {
                let form = "fn list(&self, list: &mut Participants)";
                return Err(Error::new_spanned(
                    signature,
                    format!("this method must have the signature `{form}`"),
                ));
            }
            return Ok(Role::Participants(name));
        }
        if is("cluster_restored") {
            if !takes_self(signature, true) || signature.inputs.len() != 2 {
                let form = "fn skip(&mut self, skipped: u64)";
                return Err(Error::new_spanned(
                    signature,
                    format!("this method must have the signature `{form}`"),
                ));
            }
            return Ok(Role::ClusterRestored(name));
        }
        if is("held_tokens") {
            if !takes_self(signature, false) || signature.inputs.len() != 1 {
                let form = "fn tokens(&self) -> Vec<Index>";
                return Err(Error::new_spanned(
                    signature,
                    format!("this method must have the signature `{form}`"),
                ));
            }
            return Ok(Role::HeldTokens(name));
        }
        let form = if is("timer_fired") {
            "fn expire(&mut self, cx: &mut Context<'_>, timer: TimerId)"
        } else {
            "fn release(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice"
        };
        let returns = matches!(signature.output, ReturnType::Type(..));
        if !takes_self(signature, true) || signature.inputs.len() != 3 || returns != is("session_ended") {
            return Err(Error::new_spanned(
                signature,
                format!("this method must have the signature `{form}`"),
            ));
        }
        Ok(if is("timer_fired") { Role::TimerFired(name) } else { Role::SessionEnded(name) })
    }
}

/// Checks that a marked method isn't async, unsafe or generic.
fn check_plain(signature: &Signature) -> Result<()> {
    if let Some(token) = &signature.asyncness {
        return Err(Error::new_spanned(
            token,
            "a resource's methods can't be async; remove `async`, and do any I/O in the client",
        ));
    }
    if let Safety::Unsafe(token) = &signature.safety {
        return Err(Error::new_spanned(
            token,
            "this method can't be `unsafe`, because Atomix calls it from safe code; remove `unsafe`",
        ));
    }
    if !signature.generics.params.is_empty() {
        return Err(Error::new_spanned(
            &signature.generics,
            "this method can't be generic; replace the generic parameters with concrete types",
        ));
    }
    Ok(())
}

/// Returns whether the receiver is `&mut self` if `mutable` is set, or `&self` if it isn't.
fn takes_self(signature: &Signature, mutable: bool) -> bool {
    let written = signature.receiver().map(|receiver| crate::list::text(receiver.to_token_stream()));
    written.as_deref() == Some(if mutable { "&mut self" } else { "&self" })
}

impl Operation {
    /// Generates the parameters of the handle's method, each followed by a comma. An `Opaque<T>` argument
    /// becomes a plain `T`.
    pub(crate) fn parameters(&self) -> TokenStream {
        let parameter = |Argument { name, written, opaque }: &Argument| {
            let written = opaque.as_ref().unwrap_or(written);
            quote!(#name: #written,)
        };
        self.arguments.iter().map(parameter).collect()
    }

    pub(crate) fn has_opaque(&self) -> bool {
        self.arguments.iter().any(|argument| argument.opaque.is_some())
    }

    fn parse(marker: &Attribute, is_command: bool, method: &ImplItemFn, next: u16) -> Result<Self> {
        let signature = &method.sig;
        let (number, number_span) = parse_number(marker, next)?;
        let flags = parse_flags(marker, is_command)?;
        check_receiver(signature, is_command)?;
        let name = signature.ident.clone();
        if HANDLE_METHODS.iter().any(|taken| name == taken) {
            let problem = format!("every handle already has a method named `{name}`; rename this operation");
            return Err(Error::new(name.span(), problem));
        }
        let mut attributes = method.attrs.clone();
        if let Some(condition) = attributes.iter().find(|attribute| attribute.path().is_ident("cfg")) {
            let problem = "an operation can't be conditional, because all servers need the same operations; \
                           remove this `cfg`";
            return Err(Error::new_spanned(condition, problem));
        }
        attributes
            .retain(|attribute| ["doc", "deprecated"].iter().any(|kept| attribute.path().is_ident(kept)));

        let mut typed = signature.inputs.iter().skip(1).peekable();
        let takes_context = match typed.peek() {
            Some(FnArg::Typed(first)) => is_context(&first.ty, is_command)?,
            _ => false,
        };
        let arguments = typed.skip(usize::from(takes_context)).map(Argument::parse).collect::<Result<_>>()?;
        let reply = match &signature.output {
            ReturnType::Default => syn::parse_quote!(()),
            ReturnType::Type(_, reply) => (**reply).clone(),
        };
        check_type(&reply, "the reply", "return")?;
        let result = result_types(&reply)?;
        Ok(Operation {
            number,
            number_span,
            is_command,
            flags,
            name,
            attributes,
            takes_context,
            arguments,
            reply,
            result,
        })
    }
}

/// Splits a marker's arguments into the operation number and the tokens after the first comma.
fn split_marker(marker: &Attribute) -> Result<(LitInt, TokenStream)> {
    marker.parse_args_with(|input: ParseStream<'_>| {
        let number = input.parse()?;
        if !input.is_empty() {
            input.parse::<Token![,]>()?;
        }
        Ok((number, input.parse()?))
    })
}

/// Returns the operation number in a marker, or `None` if it is missing or isn't a `u16`.
pub(crate) fn written_number(marker: &Attribute) -> Option<u16> {
    split_marker(marker).ok()?.0.base10_parse().ok()
}

fn parse_flags(marker: &Attribute, is_command: bool) -> Result<Vec<Ident>> {
    let (_, rest) = split_marker(marker)?;
    let unknown = |written: &dyn ToTokens| {
        let problem = "only `for_readers`, `frees`, `repeatable` and `checks_first` may follow the number, as in `#[command(1, frees)]`";
        Error::new_spanned(written, problem)
    };
    let flags =
        Punctuated::<Ident, Token![,]>::parse_terminated.parse2(rest.clone()).map_err(|_| unknown(&rest))?;
    for flag in &flags {
        let reason = match flag.to_string().as_str() {
            "for_readers" => "clients with read permission can always run queries",
            "frees" => "queries are always allowed, even when the quota is reached",
            "repeatable" => "a transaction can always contain any number of queries",
            "checks_first" => "a query never changes the state",
            _ => return Err(unknown(flag)),
        };
        if !is_command {
            return Err(Error::new_spanned(flag, format!("{reason}; remove `{flag}`")));
        }
    }
    Ok(flags.into_iter().collect())
}

fn parse_number(marker: &Attribute, next: u16) -> Result<(u16, Span)> {
    let name = marker.path().require_ident()?;
    let written = match &marker.meta {
        Meta::List(list) if !list.tokens.is_empty() => list,
        _ => {
            let problem = format!("the operation number is missing; write `#[{name}({next})]`");
            return Err(Error::new_spanned(marker, problem));
        }
    };
    let span = written.tokens.clone().into_iter().next().span();
    match written_number(marker) {
        Some(0) => {
            Err(Error::new(span, format!("operation numbers start at 1; the next free number is {next}")))
        }
        Some(number) => Ok((number, span)),
        None => Err(Error::new(
            span,
            format!("the operation number must be an integer from 1 to 65535, as in `#[{name}({next})]`"),
        )),
    }
}

fn check_receiver(signature: &Signature, is_command: bool) -> Result<()> {
    if takes_self(signature, is_command) {
        return Ok(());
    }
    let problem = if !is_command && takes_self(signature, true) {
        "a query can't change the state; take `&self`, or mark the method as `#[command(…)]`"
    } else if is_command && takes_self(signature, false) {
        "a command must take `&mut self`; if the method only reads, mark it as `#[query(…)]`"
    } else if is_command {
        "a command must take `&mut self` as its first parameter"
    } else {
        "a query must take `&self` as its first parameter"
    };
    Err(match signature.receiver() {
        Some(receiver) => Error::new_spanned(receiver, problem),
        None => Error::new_spanned(&signature.ident, problem),
    })
}

/// Returns whether a parameter's type is the operation's context. Fails if it is the wrong context type for a
/// command or query.
fn is_context(written: &Type, is_command: bool) -> Result<bool> {
    let Type::Reference(reference) = written else { return Ok(false) };
    let Type::Path(path) = &*reference.elem else { return Ok(false) };
    let Some(name) = path.path.segments.last().map(|segment| segment.ident.to_string()) else {
        return Ok(false);
    };
    let (wanted, problem) = if is_command {
        (
            &["CommandContext", "Context"][..],
            "a command's context parameter must be `cx: &mut CommandContext<'_>`",
        )
    } else {
        (&["QueryContext"][..], "a query's context parameter must be `cx: &QueryContext`")
    };
    if wanted.contains(&name.as_str()) {
        return Ok(true);
    }
    let is_other = ["CommandContext", "Context", "QueryContext"].contains(&name.as_str());
    if is_other { Err(Error::new_spanned(written, problem)) } else { Ok(false) }
}

impl Argument {
    fn parse(argument: &FnArg) -> Result<Self> {
        let FnArg::Typed(argument) = argument else {
            return Err(Error::new_spanned(argument, "`self` must be the first parameter"));
        };
        let Pat::Ident(pattern) = &*argument.pat else {
            let problem =
                "this argument also appears in the handle's method, so it needs a name instead of a pattern";
            return Err(Error::new_spanned(&argument.pat, problem));
        };
        check_type(&argument.ty, "an argument", "take")?;
        let opaque = type_arguments(&argument.ty, "Opaque").and_then(|mut types| types.pop());
        Ok(Argument { name: pattern.ident.clone(), written: (*argument.ty).clone(), opaque })
    }
}

/// Rejects types that can't be used in a request or response: references, `impl Trait` and `Self`.
fn check_type(written: &Type, what: &str, verb: &str) -> Result<()> {
    let tokens = written.to_token_stream();
    if contains(&tokens, "&") {
        let problem = format!(
            "{what} can't be a reference, because it is sent over the network; {verb} an owned type, such \
             as `String` instead of `&str`"
        );
        return Err(Error::new_spanned(written, problem));
    }
    if contains(&tokens, "impl") {
        return Err(Error::new_spanned(
            written,
            format!("{what} can't use `impl Trait`; use a concrete type"),
        ));
    }
    if contains(&tokens, "Self") {
        let problem =
            "`Self` would refer to a different type in the generated handle; write the type's name instead";
        return Err(Error::new_spanned(written, problem));
    }
    Ok(())
}

/// Returns whether `tokens` contains the given symbol or identifier at any depth.
fn contains(tokens: &TokenStream, word: &str) -> bool {
    tokens.clone().into_iter().any(|token| match token {
        TokenTree::Group(group) => contains(&group.stream(), word),
        other => other.to_string() == word,
    })
}

/// Returns the type arguments of `written` if the last segment of its path is `name`.
fn type_arguments(written: &Type, name: &str) -> Option<Vec<Type>> {
    let Type::Path(path) = written else { return None };
    let last = path.path.segments.last().filter(|last| last.ident == name)?;
    let PathArguments::AngleBracketed(arguments) = &last.arguments else { return Some(Vec::new()) };
    let types = arguments.args.iter().filter_map(|argument| match argument {
        GenericArgument::Type(written) => Some(written.clone()),
        _ => None,
    });
    Some(types.collect())
}

/// Returns `T` and `E` if the type is `Result<T, E>`. Fails for a `Result` alias that doesn't spell out both.
fn result_types(written: &Type) -> Result<Option<(Type, Type)>> {
    match type_arguments(written, "Result").map(<[Type; 2]>::try_from) {
        None => Ok(None),
        Some(Ok([value, refusal])) => Ok(Some((value, refusal))),
        Some(Err(_)) => Err(Error::new_spanned(
            written,
            "the client needs to know the error type; write both types, as in `Result<u64, Refusal>`",
        )),
    }
}

impl Create {
    fn parse(signature: &Signature) -> Result<Self> {
        let form = "a constructor must look like `fn new(configuration: Seats) -> Self`, or return \
                    `Result<Self, BadConfiguration>`";
        let problem = || Error::new_spanned(signature, form);
        let ReturnType::Type(_, returned) = &signature.output else { return Err(problem()) };
        if signature.inputs.len() > 1 || signature.receiver().is_some() {
            return Err(problem());
        }
        let configuration = match signature.inputs.first() {
            Some(FnArg::Typed(argument)) => {
                check_type(&argument.ty, "the configuration", "take")?;
                Some((*argument.ty).clone())
            }
            _ => None,
        };
        let can_fail = result_types(returned)?.is_some();
        Ok(Create { name: signature.ident.clone(), configuration, can_fail })
    }
}
