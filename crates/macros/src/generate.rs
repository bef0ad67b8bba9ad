//! Generates the code for a resource: a type for each operation, the trait implementations for the state, and
//! the handle.

use proc_macro2::{Literal, Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{Attribute, ExprArray, Ident, Result, Type};

use crate::definition::Definition;
use crate::method::{Create, Operation};
use crate::{dependency, list};

/// Generates the attribute's complete output, including the author's `impl` block.
///
/// # Errors
/// Fails if the application doesn't depend on Atomix.
pub(crate) fn all(definition: &Definition) -> Result<TokenStream> {
    let atomix = dependency::path()?;
    let writer = Writer { definition, atomix };
    let operations = writer.operations();
    let state = writer.state();
    let handle = writer.handle();
    let within = writer.within();
    let block = &definition.block;
    Ok(quote! { #block #operations #state #handle #within })
}

/// Returns a span that points at `part` of the author's code. The compiler reports errors in generated code
/// with this span at that location.
fn at(part: &impl Spanned) -> Span {
    Span::call_site().located_at(part.span())
}

pub(crate) struct Writer<'a> {
    pub(crate) definition: &'a Definition,
    /// The path to the `atomix-resource` crate.
    pub(crate) atomix: TokenStream,
}

impl Writer<'_> {
    pub(crate) fn state_type(&self) -> &Type {
        &self.definition.block.self_ty
    }

    /// Returns the name of a generated helper type. It includes the handle's name to avoid collisions between
    /// resources.
    fn hidden(&self, name: &Ident) -> Ident {
        format_ident!("__{}_{}", self.definition.arguments.handle.unraw(), name.unraw())
    }

    fn list_type(&self) -> Ident {
        self.hidden(&Ident::new("Operations", Span::call_site()))
    }

    /// Generates a struct for each operation, the `operations!` list, and the state's `Apply` and `Answer`
    /// implementations.
    fn operations(&self) -> TokenStream {
        let atomix = &self.atomix;
        let list = self.list_type();
        let serde = quote!(#atomix::generated::serde);
        let serde_path = list::text(serde.clone());
        let all = &self.definition.operations;
        let types = all.iter().map(|operation| {
            let name = self.hidden(&operation.name);
            let fields = operation.arguments.iter().map(|argument| {
                let name = &argument.name;
                let written = &argument.written;
                quote!(#name: #written)
            });
            quote! {
                #[doc(hidden)]
                #[allow(non_camel_case_types, deprecated, reason = "written by `#[resource]`")]
                #[derive(#serde::Serialize, #serde::Deserialize)]
                #[serde(crate = #serde_path)]
                struct #name { #(#fields),* }
            }
        });
        let row = |operation: &&Operation| {
            let number = Literal::u16_unsuffixed(operation.number);
            let name = self.hidden(&operation.name);
            let reply = &operation.reply;
            let flags = &operation.flags;
            quote!(#number: #name -> #reply [#(#flags),*])
        };
        let commands = all.iter().filter(|operation| operation.is_command).map(|command| row(&command));
        let queries = all.iter().filter(|operation| !operation.is_command).map(|query| row(&query));
        let handled = all.iter().map(|operation| self.dispatch_operation(operation));
        quote! {
            #(#types)*
            #atomix::operations! {
                #[doc(hidden)]
                #[allow(non_camel_case_types, unreachable_pub, reason = "written by `#[resource]`")]
                pub struct #list;
                commands { #(#commands),* }
                queries { #(#queries),* }
                encoding { SelfDescribing }
            }
            #(#handled)*
        }
    }

    /// Generates the `Apply` or `Answer` implementation that calls the author's method for an operation.
    fn dispatch_operation(&self, operation: &Operation) -> TokenStream {
        let atomix = &self.atomix;
        let state = self.state_type();
        let name = self.hidden(&operation.name);
        let method = &operation.name;
        let reply = &operation.reply;
        let context = operation.takes_context.then(|| quote!(__cx,));
        let arguments = operation.arguments.iter().map(|argument| {
            let name = &argument.name;
            quote!(__operation.#name)
        });
        let call = quote!(Self::#method(self, #context #(#arguments),*));
        let (role, function, receiver, context) = match operation.is_command {
            true => {
                (quote!(Apply), quote!(apply), quote!(&mut self), quote!(&mut #atomix::CommandContext<'_>))
            }
            false => (quote!(Answer), quote!(answer), quote!(&self), quote!(&#atomix::QueryContext)),
        };
        quote! {
            #[allow(deprecated, unused_variables, reason = "written by `#[resource]`")]
            impl #atomix::#role<#name> for #state {
                fn #function(#receiver, __cx: #context, __operation: #name) -> #reply {
                    #call
                }
            }
        }
    }

    /// Generates the state's `Resource` implementation.
    fn state(&self) -> TokenStream {
        let Definition { arguments, timer_fired, session_ended, create, .. } = self.definition;
        let atomix = &self.atomix;
        let state = self.state_type();
        let list = self.list_type();
        let kind = &arguments.kind;
        let event =
            arguments.event.as_ref().map_or_else(|| quote!(#atomix::NoEvent), ToTokens::to_token_stream);
        let configuration = self.configuration().map_or_else(
            || quote!(()),
            |written| {
                let form = self.form(written);
                quote!(#form::Configuration)
            },
        );
        let constants = self.constants();
        let new = match create {
            None => quote_spanned!(at(state)=> Ok(<#state as ::core::default::Default>::default())),
            Some(Create { name, configuration, can_fail }) => {
                let argument = configuration.as_ref().map(|written| {
                    let form = self.form(written);
                    quote!(#form::received(configuration)?)
                });
                let call = quote!(Self::#name(#argument));
                if *can_fail { call } else { quote!(Ok(#call)) }
            }
        };
        let timer_fired = timer_fired.as_ref().map(|method| {
            let call = quote_spanned!(at(method)=> Self::#method(self, cx, timer));
            quote! {
                fn timer_fired(&mut self, cx: &mut #atomix::Context<'_>, timer: #atomix::TimerId) {
                    #call
                }
            }
        });
        let session_ended = session_ended.as_ref().map(|method| {
            let call = quote_spanned!(at(method)=> Self::#method(self, cx, session));
            quote! {
                fn session_ended(
                    &mut self,
                    cx: &mut #atomix::Context<'_>,
                    session: #atomix::SessionId,
                ) -> #atomix::Slice {
                    #call
                }
            }
        });
        let cluster_restored = self.cluster_restored();
        let participants = self.participants();
        let held_tokens = self.held_tokens();
        quote! {
            impl #atomix::Resource for #state {
                const KIND: &'static str = #kind;
                #constants
                type Operations = #list;
                type Configuration = #configuration;
                type Event = #event;

                #[allow(unused_variables, reason = "a resource may have no configuration")]
                fn create(
                    configuration: Self::Configuration,
                ) -> ::core::result::Result<Self, #atomix::BadConfiguration> {
                    #new
                }

                #timer_fired
                #session_ended
                #cluster_restored
                #participants
                #held_tokens
            }
        }
    }

    /// Generates `Resource::cluster_restored` if the author marked a method with `#[cluster_restored]`.
    fn cluster_restored(&self) -> Option<TokenStream> {
        let method = self.definition.cluster_restored.as_ref()?;
        let call = quote_spanned!(at(method)=> Self::#method(self, skipped));
        Some(quote!(fn cluster_restored(&mut self, skipped: u64) { #call }))
    }

    /// Generates the `Resource` constants that the attribute's arguments override.
    fn constants(&self) -> TokenStream {
        let arguments = &self.definition.arguments;
        let atomix = &self.atomix;
        let right = arguments
            .right
            .as_ref()
            .map(|right| quote!(const RIGHT: #atomix::Right = #atomix::Right::#right;));
        let readers = self.numbers(arguments.readers.as_ref(), "for_readers");
        let readers = readers.map(|all| quote!(const COMMANDS_OF_READERS: &'static [u16] = #all;));
        let frees = self.numbers(arguments.frees.as_ref(), "frees");
        let frees = frees.map(|all| quote!(const COMMANDS_THAT_FREE: &'static [u16] = #all;));
        let revision = arguments.revision.as_ref().map(|revision| quote!(const REVISION: u16 = #revision;));
        quote!(#revision #right #readers #frees)
    }

    /// Generates a slice of operation numbers that contains `listed`, followed by the commands that have
    /// `flag`. Returns `None` if the attribute has no such list, because the trait's default value already
    /// covers the flagged commands.
    fn numbers(&self, listed: Option<&ExprArray>, flag: &str) -> Option<TokenStream> {
        let listed = listed?.elems.iter();
        let has_flag = |operation: &&Operation| operation.flags.iter().any(|written| written == flag);
        let flagged = self.definition.operations.iter().filter(has_flag).map(|operation| operation.number);
        Some(quote!(&[#(#listed,)* #(#flagged),*]))
    }

    fn participants(&self) -> Option<TokenStream> {
        let atomix = &self.atomix;
        let method = self.definition.participants.as_ref()?;
        let call = quote_spanned!(at(method)=> Self::#method(self, list));
        Some(quote! {
            fn participants(&self, list: &mut #atomix::Participants) {
                #call
            }
        })
    }

    fn held_tokens(&self) -> Option<TokenStream> {
        let atomix = &self.atomix;
        let method = self.definition.held_tokens.as_ref()?;
        let call = quote_spanned!(at(method)=> ::core::option::Option::Some(Self::#method(self)));
        Some(quote! {
            fn held_tokens(&self) -> ::core::option::Option<::std::vec::Vec<#atomix::Index>> {
                #call
            }
        })
    }

    fn configuration(&self) -> Option<&Type> {
        self.definition.create.as_ref().and_then(|create| create.configuration.as_ref())
    }

    /// Generates the path to the `Form` implementation for a configuration type. Which one applies depends on
    /// whether the type implements `Default`.
    fn form(&self, written: &Type) -> TokenStream {
        let atomix = &self.atomix;
        let has_default = quote!({
            #[allow(unused_imports, reason = "only a type without `Default` needs it")]
            use #atomix::generated::LacksDefault as _;
            #atomix::generated::Probe::<#written>::HAS_DEFAULT
        });
        quote!(<#atomix::generated::HasDefault<#has_default> as #atomix::generated::Form<#written>>)
    }

    /// Generates the handle type that clients use.
    fn handle(&self) -> TokenStream {
        let atomix = &self.atomix;
        let state = self.state_type();
        let arguments = &self.definition.arguments;
        let visibility = &arguments.visibility;
        let handle = &arguments.handle;
        let is_doc = |attribute: &&Attribute| attribute.path().is_ident("doc");
        let mut docs: Vec<_> =
            self.definition.block.attrs.iter().filter(is_doc).map(ToTokens::to_token_stream).collect();
        if docs.is_empty() {
            let text = format!("A handle to a resource of type `{}`.", arguments.kind.value());
            docs.push(quote!(#[doc = #text]));
        }
        let methods = self.definition.operations.iter().map(|operation| self.method(operation));
        let open = self.open();
        let events = arguments.event.as_ref().map(|event| self.events(event));
        let operations = list::lines(&self.definition.operations);
        let types = self.definition.operations.iter().flat_map(|operation| {
            operation.arguments.iter().map(|argument| &argument.written).chain([&operation.reply])
        });
        // If the state is private but the handle isn't, this span makes the compiler's error point at the
        // handle's name.
        let state_type = quote_spanned!(at(handle)=> type State = #state;);
        quote! {
            #(#docs)*
            ///
            /// Each method sends its request when you call it, not when you await it. Clones of this
            /// handle share the same open resource.
            #[derive(Clone, Debug)]
            #visibility struct #handle {
                handle: #atomix::Handle<#state>,
                consistency: #atomix::Consistency,
            }

            #[allow(dead_code, unreachable_pub, reason = "a program need not use all of it")]
            impl #handle {
                /// Returns a description of all operations, so that a test can detect incompatible changes.
                ///
                /// Each operation has one line with its number, whether it is a command or a query, its name,
                /// its arguments and its return type. The fields and variants of those types follow. You
                /// should compare this text with a saved copy from your deployed version.
                #[must_use]
                pub fn operations() -> ::std::string::String {
                    let types = #atomix::generated::Outline::default()#(.with::<#types>())*;
                    ::std::format!("{}{}", #operations, types.lines())
                }

                #open

                /// Returns the path of the resource.
                #[must_use]
                pub fn path(&self) -> &str {
                    self.handle.path()
                }

                /// Returns a handle to the same resource whose queries use the given consistency level.
                ///
                /// By default, queries are linearizable.
                #[must_use]
                pub fn with_consistency(&self, consistency: #atomix::Consistency) -> Self {
                    Self { handle: self.handle.clone(), consistency }
                }

                #events
                #(#methods)*
            }

            impl #atomix::fencing::FencedHandle for #handle {
                fn fenced(&self, guard: &impl #atomix::fencing::Fencing) -> Self {
                    Self { handle: self.handle.fenced(guard), consistency: self.consistency }
                }
            }

            impl #atomix::ResourceHandle for #handle {
                #state_type

                fn from_handle(handle: #atomix::Handle<#state>) -> Self {
                    Self { handle, consistency: #atomix::Consistency::Linearizable }
                }
            }
        }
    }

    fn open(&self) -> TokenStream {
        let atomix = &self.atomix;
        let open = |value| quote!(#atomix::open::<Self>(session, path, #value, #atomix::Sharing::Shared));
        let argument = self.configuration().map(|written| quote!(configuration: &#written));
        let body = match self.configuration() {
            Some(written) => {
                let form = self.form(written);
                let open = open(quote!(sent));
                quote! {
                    let opening = #form::send(configuration, |sent| #open);
                    async move { opening?.await }
                }
            }
            None => open(quote!(&())),
        };
        quote! {
            /// Opens the resource at `path`, creating it if it doesn't exist.
            ///
            /// # Errors
            /// Fails if the path is invalid, if it holds a resource of another type, or if the cluster can't
            /// be reached.
            pub fn open(
                session: &::std::sync::Arc<dyn #atomix::Session>,
                path: &str,
                #argument
            ) -> impl ::core::future::Future<Output = ::core::result::Result<Self, #atomix::ResourceError>> + Send + use<>
            {
                #body
            }
        }
    }

    fn events(&self, event: &Type) -> TokenStream {
        let atomix = &self.atomix;
        // An existing application may already have an operation named `resubscribing_events`. In that case,
        // don't generate the method.
        let is_taken =
            self.definition.operations.iter().any(|operation| operation.name == "resubscribing_events");
        let resubscribing = (!is_taken).then(|| self.resubscribing_events(event));
        quote! {
            #resubscribing

            /// Returns a stream of the events that the resource publishes to this client.
            ///
            /// The stream contains only later events, so you must create it before you send the command that
            /// can lead to an event.
            pub fn events(&self) -> #atomix::stream::Events<#event> {
                self.handle.event_stream()
            }
        }
    }

    fn resubscribing_events(&self, event: &Type) -> TokenStream {
        let atomix = &self.atomix;
        let future = quote!(::core::future::Future);
        let result = quote!(::core::result::Result);
        let stream = quote!(#atomix::Resubscribing<#event, #atomix::stream::StreamEnd>);
        quote! {
            /// Returns a stream of the resource's events that continues after session recovery and after the
            /// client falls behind. The stream reports a gap wherever events may be missing.
            ///
            /// `subscribe` must send the command that subscribes to the events, as in
            /// `|handle| handle.watch()`. It is called immediately, and again after each gap.
            ///
            /// # Errors
            /// Fails if the first call to `subscribe` fails.
            pub fn resubscribing_events<__Subscribe, __Call, __Reply>(
                &self,
                mut subscribe: __Subscribe,
            ) -> impl #future<Output = #result<#stream, #atomix::ResourceError>> + Send + use<__Subscribe, __Call, __Reply>
            where
                __Subscribe: ::core::ops::FnMut(Self) -> __Call + Send + 'static,
                __Call: #future<Output = #result<__Reply, #atomix::ResourceError>> + Send + 'static,
                __Reply: 'static,
            {
                let consistency = self.consistency;
                self.handle.resubscribing_events(move |handle| {
                    let call = subscribe(Self { handle, consistency });
                    async move { call.await.map(|_| ()) }
                })
            }
        }
    }

    /// Generates an expression that builds an operation's struct from the parameters of the handle's method.
    pub(crate) fn value(&self, operation: &Operation) -> TokenStream {
        let atomix = &self.atomix;
        let hidden = self.hidden(&operation.name);
        let fields = operation.arguments.iter().map(|argument| {
            let name = &argument.name;
            let value = argument.opaque.as_ref().map(|_| quote!(: #atomix::Opaque::new(&#name)?));
            quote!(#name #value)
        });
        quote!(#hidden { #(#fields),* })
    }

    /// Generates the handle's method for an operation.
    fn method(&self, operation: &Operation) -> TokenStream {
        let atomix = &self.atomix;
        let name = &operation.name;
        let attributes = &operation.attributes;
        let has_docs = attributes.iter().any(|attribute| attribute.path().is_ident("doc"));
        let docs = (!has_docs).then(|| {
            let role = if operation.is_command { "command" } else { "query" };
            let text = format!("Sends the `{}` {role} and returns its result.", name.unraw());
            quote!(#[doc = #text])
        });
        let parameters = operation.parameters();
        let value = self.value(operation);
        let submitted = quote!(&#value);
        let submitted = if operation.is_command {
            quote!(self.handle.command(#submitted))
        } else {
            quote!(self.handle.query(#submitted, self.consistency))
        };
        let (output, waiting) = match &operation.result {
            Some((value, refusal)) => (
                quote!(::core::result::Result<#value, #atomix::CallError<#refusal>>),
                quote_spanned!(at(value)=> #atomix::generated::refusable(__call)),
            ),
            None => {
                let reply = &operation.reply;
                (
                    quote!(::core::result::Result<#reply, #atomix::ResourceError>),
                    quote_spanned!(at(reply)=> #atomix::generated::reply(__call)),
                )
            }
        };
        let call = if operation.has_opaque() {
            quote!((|| ::core::result::Result::Ok(#submitted))())
        } else {
            quote!(::core::result::Result::Ok(#submitted))
        };
        quote! {
            #docs
            #(#attributes)*
            pub fn #name(
                &self,
                #parameters
            ) -> impl ::core::future::Future<Output = #output> + Send + use<> {
                let __call = #call;
                #waiting
            }
        }
    }
}
