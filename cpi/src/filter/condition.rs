//! A filter in negation normal form, for indexes that evaluate each clause separately.

use super::ast::{Clause, Compare, Node, Test};
use super::field::FilterField;
use super::source::FieldSource;

/// A filter with each `not` moved down to its clauses. Replacing any literal with `true` can only add matches.
#[derive(Debug, Clone)]
pub enum Condition<'a> {
    /// True if all operands are.
    All(Vec<Self>),
    /// True if any operand is.
    Any(Vec<Self>),
    /// One test of one field.
    Literal(Literal<'a>),
}

/// One test of one field, or its negation.
#[derive(Debug, Clone, Copy)]
pub struct Literal<'a> {
    clause: &'a Clause,
    negated: bool,
}

impl<'a> Condition<'a> {
    pub(super) fn new(node: &'a Node, negated: bool) -> Self {
        let operands = |nodes: &'a [Node]| nodes.iter().map(|node| Self::new(node, negated)).collect();
        match (node, negated) {
            (Node::And(nodes), false) | (Node::Or(nodes), true) => Self::All(operands(nodes)),
            (Node::And(nodes), true) | (Node::Or(nodes), false) => Self::Any(operands(nodes)),
            (Node::Not(node), _) => Self::new(node, !negated),
            (Node::Clause(clause), _) => Self::Literal(Literal { clause, negated }),
        }
    }
}

impl<'a> Literal<'a> {
    /// The field that is tested.
    pub fn field(&self) -> FilterField {
        self.clause.field
    }

    /// Whether `source` satisfies the literal.
    pub fn matches(&self, source: &(impl FieldSource + ?Sized)) -> bool {
        self.clause.matches(source) != self.negated
    }

    /// Whether only sources with a value for the field can match.
    pub fn needs_value(&self) -> bool {
        !self.negated
    }

    /// The listed texts, if the literal is `=` or `in` on a text field.
    pub fn one_of(&self) -> Option<&'a [String]> {
        match &self.clause.test {
            Test::TextIn { texts, negated: false } if !self.negated => Some(texts),
            _ => None,
        }
    }

    /// Pairs `(first, last)` such that every match has a text that is at least `first`, and at most `last` or starts
    /// with it. `None` if the literal does not bound the text.
    pub fn text_bounds(&self) -> Option<Vec<(&'a str, &'a str)>> {
        match &self.clause.test {
            _ if self.negated => None,
            Test::TextPrefix(prefix) => Some(vec![(prefix.as_str(), prefix.as_str())]),
            Test::TextOrder(Compare::Greater | Compare::GreaterOrEqual, first) => Some(vec![(first.as_str(), "")]),
            Test::TextOrder(Compare::Less | Compare::LessOrEqual, last) => Some(vec![("", last.as_str())]),
            _ => Some(self.one_of()?.iter().map(|text| (text.as_str(), text.as_str())).collect()),
        }
    }
}
