"""The changes that test_check.py plants. In each source, `[[old|new]]` marks what changes after the release."""

BREAKING = {
    "field": "pub struct S { pub a: u8, [[|pub b: u8]] }",
    "private_field": "pub struct S { pub a: u8, [[|_b: u8]] }",
    "hidden_field": "pub struct S { pub a: u8, [[|#[doc(hidden)] pub b: u8]] }",
    "field_type": "pub struct S(pub Vec<[[u8|u16]]>);",
    "union_field": "pub union U { pub a: [[u8|u16]] }",
    "variant": "pub enum E { A, [[|B]] }",
    "hidden_variant": "pub enum E { A, [[|#[doc(hidden)] B]] }",
    "method": "pub struct S; impl S { [[pub fn a(&self) {}|]] }",
    "derived": "[[#[derive(Clone)] |]] pub struct S;",
    "auto_trait": "pub struct S([[u8|std::rc::Rc<u8>]]);",
    "required": "pub trait T { [[|fn a(&self);]] }",
    "borrow": "pub fn f(_: &[[|mut]] u8) {}",
    "hidden_item": "[[|#[doc(hidden)] ]] pub struct S;",
    "external_path": "pub fn f(_: std::[[io|fmt]]::Error) {}",
    "external_export": "pub use std::[[io|fmt]]::Error;",
    "major_version": "pub fn f(_: major::S) {}",
    "major_version_of_trait": "pub struct S; impl major::T for S {}",
    "minor_version_below_one": "pub fn f(_: young::S) {}",
    "same_name": "pub mod a { pub struct S; } pub mod b { pub struct S; } pub fn f(_: [[a|b]]::S) {}",
    "type_without_path": "mod a { pub struct A; pub struct B; } pub fn f(_: a::[[A|B]]) {}",
    "split": "pub struct S; pub mod a { [[pub use super::S|pub struct S]]; }",
    "shadowed": "mod a { pub fn f() {} } pub use a::*; [[|pub fn f(_: u8) {}]]",
    "associated_type": "pub trait T { type A; } impl T for u8 { type A = [[u8|u16]]; }",
    "associated_bound": "pub trait T { type A[[|: Copy]]; }",
    "associated_const": "pub struct S; impl S { pub const A: [[u8|u16]] = 0; }",
    "trait_const": "pub trait T { const A: u8 [[= 0|]]; }",
    "impl_bound": "pub struct S<T>(T); impl<T[[|: Copy]]> S<T> { pub fn f(&self) {} }",
    "impl_target": "pub struct S<T>(T); impl S<[[u8|u16]]> { pub fn f() {} }",
    "blanket_bound": "pub trait T {} impl<A> T for A [[|where A: Copy]] {}",
    "auto_trait_bound": "pub struct S<T>([[Box|std::sync::Arc]]<T>);",
    "alias_default": "pub type A<T [[= u8|]]> = Vec<T>;",
    "variant_shape": "pub enum E { A [[|{}]] }",
    "struct_shape": "pub struct S[[|()]];",
    "receiver": "pub struct S; impl S { pub fn f([[&self|_: &Self]]) {} }",
    "trait_receiver": "pub trait T { fn f([[_: &Self|&self]]); }",
    "reordered": "pub enum E { [[A, B|B, A]] }",
    "discriminant": "pub enum E { A = [[1|2]] }",
    "cast": "#[non_exhaustive] pub enum E { A, [[|B(u8)]] }",
    "layout": "[[#[repr(C)] |]] pub struct S(pub u8);",
    "abi": 'pub [[|extern "C"]] fn f() {}',
    "unsafe_trait": "pub [[|unsafe]] trait T {}",
    "mutable_static": "pub static [[|mut]] A: u8 = 0;",
    "future": "pub async fn f() { let _a = [[Box|std::rc::Rc]]::new(1); async {}.await }",
    "generic_future": """pub struct S; impl S {
        pub async fn f<T>(&self, _: impl Into<String>) { let _a = [[Box|std::rc::Rc]]::new(1); async {}.await }
    }""",
    "opaque_result": "pub fn f() -> impl Sized { [[Box|std::rc::Rc]]::new(1) }",
    "moved_and_changed": "[[pub struct Changed(pub u8);|pub use base::internal::Changed;]]",
}

COMPATIBLE = {
    "moved": "[[pub struct S;|mod a { pub struct S; } pub use a::S;]] pub fn f(_: S) {}",
    "renamed": "[[pub struct S;|mod a { pub struct New; } pub use a::New as S;]] pub fn f(_: S) {}",
    "moved_to_crate": """
        [[#[derive(Clone)] pub struct Moved; impl Moved { pub async fn f(&self) {} }|pub use base::internal::Moved;]]
        pub trait T {} impl T for Moved {}
        pub struct S; impl From<Moved> for S { fn from(_: Moved) -> S { S } }
    """,
    "moved_module": "[[pub mod commands { pub fn f() {} }|pub use base::internal::commands;]]",
    "moved_behind_glob": "[[pub struct S;|#[doc(hidden)] pub mod internal { pub struct S; } pub use internal::*;]]",
    "parameter_name": "pub fn f([[_a|_b]]: u8) {}",
    "minor_version": "pub fn f(_: minor::S) {}",
    "where_clause": "pub trait T {} impl<A[[: Copy + Send|]]> T for A [[|where A: Send + Copy]] {}",
    "private_shape": "pub struct S [[(u8);|{ _a: u8 }]]",
    "never_send": "pub async fn f(_a: std::rc::Rc<u8>) {}",
    "new_plumbing": "[[|#[doc(hidden)] pub mod internal { pub struct S; }]]",
    "old_plumbing": "pub trait T {} [[#[doc(hidden)] pub mod internal { pub struct S; impl super::T for S {} }|]]",
    "hidden_method": "pub struct S; impl S { [[|#[doc(hidden)] pub fn f() {}]] }",
    "cycle": "pub mod a { pub use super::*; } pub use a::*;",
}

# Compatible too, but they must be listed.
ADDED = {
    "new_variant": "#[non_exhaustive] pub enum E { A, [[|B]] }",
    "new_field": "pub struct S { _a: u8, [[|pub b: u8]] }",
    "new_provided": "pub trait T { [[|fn f(&self) {}]] }",
    "new_method": "pub struct S; impl S { [[|pub fn f() {}]] }",
    "new_function": "[[|pub fn f() {}]]",
    "new_shorter_path": "pub mod a { pub struct S; } pub fn f(_: a::S) {} [[|pub use a::S;]]",
    "new_first_path": "mod a { pub struct S; } pub fn f(_: a::S) {} [[|pub use a::S;]]",
    "visible_internal": "[[|pub mod internal { pub struct S; }]]",
}

# The crate that items move into.
BASE = """[[|#[doc(hidden)] pub mod internal {
    #[derive(Clone)] pub struct Moved;
    impl Moved { pub async fn f(&self) {} }
    pub struct Changed(pub u16);
    pub mod commands { pub fn f() {} }
}]]"""

THIRD_PARTY_VERSIONS = {"major": "[[1|2]].0.0", "minor": "1.[[0|1]].0", "young": "0.[[1|2]].0"}
