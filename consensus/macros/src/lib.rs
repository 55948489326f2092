//! Async methods in traits that are used as `dyn Trait`.
//!
//! The crate `async-trait` does the same, but adds bounds between lifetimes to each method. Under such bounds, rustc does not
//! remember which types are `Send`, and proves it again for each part of each future (rust-lang/rust#87012). Here, all references
//! of a call share one lifetime, so no bounds are needed.

use proc_macro::TokenStream;
use quote::{ToTokens, format_ident, quote};
use syn::{
    Block, FnArg, ImplItemFn, Item, Lifetime, ParenthesizedGenericArguments, ReturnType, Signature, TraitItemFn,
    TypeReference, parse_macro_input, parse_quote,
    visit_mut::{self, VisitMut},
};

/// Lets each `async fn` of a trait, or of its implementation, return a boxed future that is `Send`.
///
/// The methods cannot have generic parameters.
#[proc_macro_attribute]
pub fn async_trait(_: TokenStream, item: TokenStream) -> TokenStream {
    let mut item = parse_macro_input!(item as Item);
    Methods.visit_item_mut(&mut item);
    item.into_token_stream().into()
}

struct Methods;

impl VisitMut for Methods {
    fn visit_trait_item_fn_mut(&mut self, method: &mut TraitItemFn) {
        box_future(&mut method.sig, method.default.as_mut());
    }

    fn visit_impl_item_fn_mut(&mut self, method: &mut ImplItemFn) {
        box_future(&mut method.sig, Some(&mut method.block));
    }
}

fn box_future(signature: &mut Signature, body: Option<&mut Block>) {
    if signature.asyncness.take().is_none() {
        return;
    }
    signature.generics.params.push(parse_quote!('call));
    ElidedLifetimes.visit_signature_mut(signature);
    let output = match &signature.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    signature.output = parse_quote!(-> ::std::pin::Pin<Box<dyn Future<Output = #output> + Send + 'call>>);
    let Some(body) = body else { return };
    let arguments = signature.inputs.iter_mut().enumerate().map(|(index, argument)| capture(index, argument));
    let statements = &body.stmts;
    let future = quote!(Box::pin(async move {
        #(#arguments)*
        // An async block takes its type from the first `return`, and converts later results to it.
        if let Some(never) = None::<#output> {
            return never;
        }
        #(#statements)*
    }));
    body.stmts = vec![syn::Stmt::Expr(syn::Expr::Verbatim(future), None)];
}

/// Statements that move a whole argument into the future. As in an `async fn`, it lives as long as the call, even if it is unused.
fn capture(index: usize, argument: &mut FnArg) -> impl ToTokens + use<> {
    match argument {
        FnArg::Receiver(receiver) => {
            let name = receiver.self_token;
            quote!(let _ = &#name;)
        }
        FnArg::Typed(argument) => {
            let name = format_ident!("argument_{index}");
            let pattern = std::mem::replace(&mut *argument.pat, parse_quote!(#name));
            quote!(let _ = &#name; let #pattern = #name;)
        }
    }
}

/// Names the lifetimes that a signature leaves out.
struct ElidedLifetimes;

impl VisitMut for ElidedLifetimes {
    fn visit_receiver_mut(&mut self, receiver: &mut syn::Receiver) {
        if let Some((_, lifetime)) = &mut receiver.reference {
            lifetime.get_or_insert(parse_quote!('call));
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert(parse_quote!('call));
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('call);
        }
    }

    /// The references in `Fn(&T)` belong to the calls of that function.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut ParenthesizedGenericArguments) {}
}
