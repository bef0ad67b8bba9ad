//! Generates the code that lets a handle take part in transactions.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote};
use syn::Ident;
use syn::ext::IdentExt;

use crate::generate::Writer;
use crate::list;
use crate::method::Operation;

/// The `#[must_use]` message for commands that return `bool`.
const IGNORED_FALSE_WARNING: &str = "the transaction commits even if this command returns `false`; to prevent that, \
                             add a condition or use a command that returns a `Result`";

impl Writer<'_> {
    /// Generates the handle's `Within` implementation, and the scope type that `within` returns.
    pub(crate) fn within(&self) -> TokenStream {
        let atomix = &self.atomix;
        let state = self.state_type();
        let visibility = &self.definition.arguments.visibility;
        let handle = &self.definition.arguments.handle;
        // The leading underscores avoid a collision with types that an existing application may already
        // define.
        let scope = format_ident!("__{}Within", handle.unraw());
        let docs = format!("Adds the operations of a `{}` to a transaction.", handle.unraw());
        let methods = self.definition.operations.iter().map(|operation| match operation.is_command {
            true => self.effect(operation),
            false => {
                let read = self.read(operation);
                let condition = self.condition(operation);
                quote!(#read #condition)
            }
        });
        quote! {
            #[doc = #docs]
            #[derive(Clone, Debug)]
            #[allow(dead_code, unreachable_pub, reason = "an application might not use it")]
            #visibility struct #scope<'a>(#atomix::transaction::Scope<'a, #state>);

            #[allow(dead_code, unreachable_pub, reason = "a program need not use all of it")]
            impl #scope<'_> {
                #(#methods)*
            }

            impl #atomix::transaction::Within for #handle {
                type Scope<'a> = #scope<'a>;

                fn within<'a>(&'a self, transaction: &'a #atomix::Transaction) -> #scope<'a> {
                    #scope(self.handle.within(transaction))
                }
            }
        }
    }

    /// Generates an expression that builds the operation's struct. The expression is a `Result`, because
    /// encoding an `Opaque` argument can fail.
    fn encoded(&self, operation: &Operation) -> TokenStream {
        let atomix = &self.atomix;
        let value = self.value(operation);
        let result = quote!(::core::result::Result::<_, #atomix::ResourceError>::Ok(#value));
        if operation.has_opaque() { quote!((|| #result)()) } else { result }
    }

    fn effect(&self, command: &Operation) -> TokenStream {
        let atomix = &self.atomix;
        let Operation { name, attributes, reply, .. } = command;
        let label = name.unraw().to_string();
        let parameters = command.parameters();
        let encoded = self.encoded(command);
        let (result, added, refusal) = match &command.result {
            Some((value, error)) => {
                let explain = quote!({
                    #[allow(unused_imports, reason = "only a type without `Display` needs it")]
                    use #atomix::generated::LacksDisplay as _;
                    #atomix::generated::Explanation::<#error>::TEXT
                });
                (
                    value,
                    quote!(try_effect(#label, &__command, #explain)),
                    " If the command returns an `Err`, the whole transaction is rejected.",
                )
            }
            None => {
                // The return type may still be a `Result` behind a type alias, so let the compiler check.
                let explain = quote!({
                    #[allow(unused_imports, reason = "only a type that is no `Result` needs it")]
                    use #atomix::generated::NoResult as _;
                    #atomix::generated::Refusable::<#reply>::explain()
                });
                (reply, quote!(any_effect(#label, &__command, #explain)), "")
            }
        };
        let docs = format!("Adds the `{label}` command to the transaction.{refusal}");
        let is_bool = list::text(quote!(#reply)) == "bool";
        let must_use = is_bool.then(|| quote!(#[must_use = #IGNORED_FALSE_WARNING]));
        quote! {
            #[doc = #docs]
            ///
            #(#attributes)*
            #must_use
            pub fn #name(&self, #parameters) -> #atomix::transaction::Deferred<#result> {
                match #encoded {
                    ::core::result::Result::Ok(__command) => self.0.#added,
                    ::core::result::Result::Err(__error) => self.0.fail_effect(#label, __error),
                }
            }
        }
    }

    fn read(&self, query: &Operation) -> TokenStream {
        let atomix = &self.atomix;
        let Operation { name, attributes, reply, .. } = query;
        let label = name.unraw().to_string();
        let parameters = query.parameters();
        let encoded = self.encoded(query);
        let docs =
            format!("Runs the `{label}` query. The transaction commits only if the result is unchanged.");
        let result = quote!(::core::result::Result);
        let output = quote!(#result<#reply, #atomix::TransactionError>);
        quote! {
            #[doc = #docs]
            ///
            #(#attributes)*
            pub fn #name(&self, #parameters) -> impl ::core::future::Future<Output = #output> + Send + use<> {
                #atomix::generated::read(match #encoded {
                    #result::Ok(__query) => #result::Ok(self.0.read(#label, &__query)),
                    #result::Err(__error) => #result::Err(self.0.fail(#label, __error)),
                })
            }
        }
    }

    /// Generates the `require_…` method for a query, unless an operation already has that name.
    fn condition(&self, query: &Operation) -> Option<TokenStream> {
        let name = format_ident!("require_{}", query.name.unraw());
        if self.definition.operations.iter().any(|operation| operation.name == name) {
            return None;
        }
        let label = name.to_string();
        let reply = &query.reply;
        let parameters = query.parameters();
        let encoded = self.encoded(query);
        // Use a hygienic span, because the query may have its own argument named `expected`.
        let expected = Ident::new("expected", Span::mixed_site());
        let docs = format!("Adds the condition that the `{}` query returns `expected`.", query.name.unraw());
        Some(quote! {
            #[doc = #docs]
            #[allow(non_snake_case, clippy::all, reason = "written by `#[resource]`")]
            pub fn #name(&self, #parameters #expected: &#reply) -> &Self {
                match #encoded {
                    ::core::result::Result::Ok(__query) => self.0.require(#label, &__query, #expected),
                    ::core::result::Result::Err(__error) => ::core::mem::drop(self.0.fail(#label, __error)),
                }
                self
            }
        })
    }
}
