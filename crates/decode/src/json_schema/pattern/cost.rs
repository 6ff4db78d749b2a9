//! What the classes of an expression will cost the library, which has no limit for that work. With
//! `(?i)` it walks through each character of a class, once for each pair of brackets around it.

use std::convert::Infallible;

use regex_syntax::ast::{Ast, ClassSetBinaryOp, ClassSetItem, Flag, Flags, Visitor, visit};

use crate::limits::UNICODE_CLASS_BYTES;

const ALL_CHARACTERS: usize = char::MAX as usize;

/// The cost in bytes of automata. A character that is walked through counts as one.
pub fn of_classes(tree: &Ast) -> usize {
    let Ok(cost) = visit(tree, Cost::default());
    cost
}

#[derive(Default)]
struct Cost {
    bytes: usize,
    /// Whether any flag so far has turned this on.
    ignores_case: bool,
    /// The open brackets within a class.
    depth: usize,
}

impl Cost {
    fn note(&mut self, flags: Option<&Flags>) {
        self.ignores_case |=
            flags.and_then(|flags| flags.flag_state(Flag::CaseInsensitive)) == Some(true);
    }

    fn walk(&mut self, characters: usize) {
        if self.ignores_case {
            self.bytes += characters * (self.depth + 1);
        }
    }

    fn unicode_class(&mut self) {
        self.bytes += UNICODE_CLASS_BYTES;
        self.walk(ALL_CHARACTERS);
    }
}

impl Visitor for Cost {
    type Output = usize;
    type Err = Infallible;

    fn finish(self) -> Result<usize, Infallible> {
        Ok(self.bytes)
    }

    fn visit_pre(&mut self, tree: &Ast) -> Result<(), Infallible> {
        match tree {
            Ast::Flags(set) => self.note(Some(&set.flags)),
            Ast::Group(group) => self.note(group.flags()),
            Ast::ClassUnicode(_) => self.unicode_class(),
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        match item {
            ClassSetItem::Range(range) => self.walk(range.end.c as usize - range.start.c as usize),
            ClassSetItem::Unicode(_) => self.unicode_class(),
            ClassSetItem::Ascii(class) if class.negated => self.walk(ALL_CHARACTERS),
            ClassSetItem::Perl(class) if class.negated => self.walk(ALL_CHARACTERS),
            ClassSetItem::Bracketed(class) => {
                self.walk(if class.negated { ALL_CHARACTERS } else { 0 });
                self.depth += 1;
            }
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_post(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        self.depth -= usize::from(matches!(item, ClassSetItem::Bracketed(_)));
        Ok(())
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ClassSetBinaryOp) -> Result<(), Infallible> {
        self.walk(ALL_CHARACTERS);
        Ok(())
    }
}
