//! The matcher for patterns without an automaton. It backtracks, as those of the clients do, and stops when the steps of the
//! record are used up.

use super::class::{Class, is_line_end, is_word};
use super::parse::{Assertion, Count, Look, Parsed, Term};
use crate::json_schema::steps::{Steps, Stop};
use crate::limits::PATTERN_CHOICES_MAX;

pub struct Program {
    instructions: Vec<Instruction>,
    classes: Vec<Class>,
    /// Positions that a match remembers: two for each group that captures, and one for each loop.
    slots: usize,
    /// The first instruction within each look-ahead that must hold at the start of a match.
    conditions: Vec<usize>,
}

#[derive(Clone, Copy)]
enum Instruction {
    Char(char),
    /// Characters of one class.
    Run(usize, Count),
    Assert(Assertion),
    /// Continues at the first index, and after a failure at the second.
    Split(usize, usize),
    Jump(usize),
    Save(usize),
    /// Fails if the position is the saved one, so that a loop cannot repeat an empty match.
    Progress(usize),
    /// The text between the positions in this slot and the next.
    Again(usize),
    /// Runs the following instructions up to their `Match`, and continues at this index.
    Look(Look, usize),
    Match,
}

impl Program {
    /// The caller limits the [size](Term::size) of the term.
    pub fn new(parsed: Parsed) -> Self {
        let mut emitter = Emitter { program: Vec::new(), slots: 2 * parsed.captures };
        emitter.term(&parsed.term, parsed.captures > 0, false);
        emitter.program.push(Instruction::Match);
        let (mut conditions, mut next) = (Vec::new(), 0);
        while parsed.captures == 0
            && let Instruction::Look(Look::Around { is_behind, is_negated }, after) = emitter.program[next]
        {
            conditions.extend((!is_behind && !is_negated).then_some(next + 1));
            next = after;
        }
        Self { instructions: emitter.program, classes: parsed.classes, slots: emitter.slots, conditions }
    }

    pub fn memory_bytes(&self) -> usize {
        let classes: usize = self.classes.iter().map(Class::memory_bytes).sum();
        self.instructions.capacity() * size_of::<Instruction>() + size_of_val(&*self.conditions) + classes
    }

    fn is_anchored(&self) -> bool {
        matches!(self.instructions[0], Instruction::Assert(Assertion::Start))
    }

    /// The characters with which every matching text begins.
    pub fn prefix(&self) -> impl Iterator<Item = char> {
        let rest = if self.is_anchored() { &self.instructions[1..] } else { &[] };
        rest.iter().map_while(|instruction| if let Instruction::Char(char) = instruction { Some(*char) } else { None })
    }

    pub fn is_found_in(&self, text: &str, steps: &mut Steps) -> Result<bool, Stop> {
        steps.take(self.slots)?;
        let slots = vec![UNSET; self.slots];
        let mut matcher = Matcher { program: self, text, steps, slots, choices: Vec::new(), failed: 0 };
        let mut start = 0;
        while matcher.run(0, start, false)?.is_none() {
            match matcher.next_start(start)? {
                Some(next) => start = next,
                None => return Ok(false),
            }
        }
        Ok(true)
    }
}

struct Emitter {
    program: Vec<Instruction>,
    slots: usize,
}

impl Emitter {
    /// A look-behind matches `backward`, from its last term to its first.
    fn term(&mut self, term: &Term, captures: bool, backward: bool) {
        match term {
            Term::Char(char) => self.program.push(Instruction::Char(*char)),
            Term::Class(class) => {
                self.program.push(Instruction::Run(*class, Count { min: 1, max: 1, is_greedy: true }))
            }
            Term::Assert(assertion) => self.program.push(Instruction::Assert(*assertion)),
            Term::Again(group) => self.program.push(Instruction::Again(2 * group)),
            Term::Sequence(terms) if backward => terms.iter().rev().for_each(|it| self.term(it, captures, true)),
            Term::Sequence(terms) => terms.iter().for_each(|it| self.term(it, captures, false)),
            Term::Either(branches) => {
                let mut jumps = Vec::new();
                for branch in &branches[..branches.len() - 1] {
                    let split = self.reserve();
                    self.term(branch, captures, backward);
                    jumps.push(self.reserve());
                    self.program[split] = Instruction::Split(split + 1, self.program.len());
                }
                self.term(&branches[branches.len() - 1], captures, backward);
                let end = self.program.len();
                jumps.into_iter().for_each(|jump| self.program[jump] = Instruction::Jump(end));
            }
            Term::Group(group, inner) => {
                self.program.extend(captures.then_some(Instruction::Save(2 * group + usize::from(backward))));
                self.term(inner, captures, backward);
                self.program.extend(captures.then_some(Instruction::Save(2 * group + usize::from(!backward))));
            }
            Term::Look(look, inner) => {
                let start = self.reserve();
                self.term(inner, captures, look.is_backward(backward));
                self.program.push(Instruction::Match);
                self.program[start] = Instruction::Look(*look, self.program.len());
            }
            Term::Repeat(count, inner) => match **inner {
                Term::Class(class) => self.program.push(Instruction::Run(class, *count)),
                _ => self.repeat(*count, inner, captures, backward),
            },
        }
    }

    fn repeat(&mut self, count: Count, inner: &Term, captures: bool, backward: bool) {
        for _ in 0..count.min {
            self.term(inner, captures, backward);
        }
        let is_endless = count.max == Count::ENDLESS;
        let mut splits = Vec::new();
        let slot = self.slots;
        self.slots += 1;
        for _ in 0..if is_endless { 1 } else { count.max - count.min } {
            splits.push(self.reserve());
            self.program.push(Instruction::Save(slot));
            self.term(inner, captures, backward);
            self.program.push(Instruction::Progress(slot));
        }
        self.program.extend(is_endless.then(|| Instruction::Jump(splits[0])));
        let end = self.program.len();
        for split in splits {
            let (first, second) = if count.is_greedy { (split + 1, end) } else { (end, split + 1) };
            self.program[split] = Instruction::Split(first, second);
        }
    }

    /// Reserves an index for an instruction whose target is not known yet.
    fn reserve(&mut self) -> usize {
        self.program.push(Instruction::Match);
        self.program.len() - 1
    }
}

const UNSET: usize = usize::MAX;

/// What a failure returns to.
#[derive(Clone, Copy)]
enum Choice {
    Continue {
        next: usize,
        at: usize,
    },
    /// A greedy run that ends at `at` can give back `spare` characters.
    Shorter {
        next: usize,
        at: usize,
        spare: u32,
    },
    /// The lazy run in the instruction before `next` can take `spare` more characters.
    Longer {
        next: usize,
        at: usize,
        spare: u32,
    },
    Restore {
        slot: usize,
        at: usize,
    },
}

struct Matcher<'a> {
    program: &'a Program,
    text: &'a str,
    steps: &'a mut Steps,
    slots: Vec<usize>,
    choices: Vec<Choice>,
    /// The one of [`Program::conditions`] that has failed at this start, or 0.
    failed: usize,
}

impl Matcher<'_> {
    /// Where a match can begin after none began at `start`. A leading `.*` has tried every position that it reaches. Trying
    /// them again would take quadratic time.
    fn next_start(&mut self, mut start: usize) -> Result<Option<usize>, Stop> {
        if self.program.is_anchored() {
            return Ok(None);
        }
        let first = self.program.instructions[std::mem::take(&mut self.failed)];
        while let Instruction::Run(class, Count { max: Count::ENDLESS, .. }) = first
            && let Some(after) = self.take_one(class, start, false)?
        {
            start = after;
        }
        Ok(self.char_at(start, false).map(|it| it.1))
    }

    /// The end of the first match of the instructions from `next`, at the byte `at`.
    fn run(&mut self, mut next: usize, mut at: usize, backward: bool) -> Result<Option<usize>, Stop> {
        let base = self.choices.len();
        loop {
            self.steps.take(1)?;
            if self.choices.len() >= PATTERN_CHOICES_MAX {
                return Err(Stop::Steps);
            }
            let instruction = self.program.instructions[next];
            next += 1;
            let reached = match instruction {
                Instruction::Match => return Ok(Some(at)),
                Instruction::Char(char) => self.char_at(at, backward).filter(|it| it.0 == char).map(|it| it.1),
                Instruction::Run(class, count) => self.take_run(class, count, next, at, backward)?,
                Instruction::Assert(assertion) => self.holds(assertion, at).then_some(at),
                Instruction::Split(first, second) => {
                    self.choices.push(Choice::Continue { next: second, at });
                    next = first;
                    Some(at)
                }
                Instruction::Jump(target) => {
                    next = target;
                    Some(at)
                }
                Instruction::Save(slot) => {
                    self.choices.push(Choice::Restore { slot, at: std::mem::replace(&mut self.slots[slot], at) });
                    Some(at)
                }
                Instruction::Progress(slot) => (self.slots[slot] != at).then_some(at),
                Instruction::Again(slot) => self.take_again(slot, at, backward)?,
                Instruction::Look(look, after) => self.look(look, std::mem::replace(&mut next, after), at, backward)?,
            };
            match reached {
                Some(reached) => at = reached,
                None => match self.backtrack(base, backward)? {
                    Some(choice) => (next, at) = choice,
                    None => return Ok(None),
                },
            }
        }
    }

    fn backtrack(&mut self, base: usize, backward: bool) -> Result<Option<(usize, usize)>, Stop> {
        while self.choices.len() > base {
            match self.choices.pop() {
                Some(Choice::Continue { next, at }) => return Ok(Some((next, at))),
                Some(Choice::Restore { slot, at }) => self.slots[slot] = at,
                Some(Choice::Shorter { next, at, spare: spare @ 1.. })
                    if let Some((_, at)) = self.char_at(at, !backward) =>
                {
                    self.choices.push(Choice::Shorter { next, at, spare: spare - 1 });
                    return Ok(Some((next, at)));
                }
                Some(Choice::Longer { next, at, spare: spare @ 1.. }) => {
                    if let Instruction::Run(class, _) = self.program.instructions[next - 1]
                        && let Some(at) = self.take_one(class, at, backward)?
                    {
                        self.choices.push(Choice::Longer { next, at, spare: spare - 1 });
                        return Ok(Some((next, at)));
                    }
                }
                _ => {}
            }
        }
        Ok(None)
    }

    fn look(&mut self, look: Look, first: usize, at: usize, backward: bool) -> Result<Option<usize>, Stop> {
        let base = self.choices.len();
        let end = self.run(first, at, look.is_backward(backward))?;
        if end.is_none() && self.program.conditions.binary_search(&first).is_ok() {
            self.failed = first;
        }
        // No failure returns into the group, but one must still undo what the group has captured.
        self.steps.take(self.choices.len() - base)?;
        let inner = self.choices.split_off(base);
        self.choices.extend(inner.into_iter().filter(|choice| matches!(choice, Choice::Restore { .. })));
        Ok(match look {
            Look::Atomic => end,
            Look::Around { is_negated, .. } => (end.is_some() != is_negated).then_some(at),
        })
    }

    fn take_run(
        &mut self,
        class: usize,
        count: Count,
        next: usize,
        mut at: usize,
        backward: bool,
    ) -> Result<Option<usize>, Stop> {
        let mut taken = 0;
        while taken < if count.is_greedy { count.max } else { count.min }
            && let Some(after) = self.take_one(class, at, backward)?
        {
            (at, taken) = (after, taken + 1);
        }
        if taken > count.min {
            self.choices.push(Choice::Shorter { next, at, spare: taken - count.min });
        } else if taken == count.min && !count.is_greedy {
            self.choices.push(Choice::Longer { next, at, spare: count.max - count.min });
        }
        Ok((taken >= count.min).then_some(at))
    }

    fn take_one(&mut self, class: usize, at: usize, backward: bool) -> Result<Option<usize>, Stop> {
        let Some((char, after)) = self.char_at(at, backward) else { return Ok(None) };
        Ok(self.program.classes[class].has(char, self.steps)?.then_some(after))
    }

    /// A group that has captured nothing matches the empty text.
    fn take_again(&mut self, slot: usize, at: usize, backward: bool) -> Result<Option<usize>, Stop> {
        let captured = self.text.get(self.slots[slot]..self.slots[slot + 1]).unwrap_or("");
        self.steps.take_for(captured)?;
        Ok(if backward {
            self.text[..at].strip_suffix(captured).map(str::len)
        } else {
            self.text[at..].starts_with(captured).then_some(at + captured.len())
        })
    }

    /// The next character, and the position after it.
    fn char_at(&self, at: usize, backward: bool) -> Option<(char, usize)> {
        if backward {
            self.text[..at].chars().next_back().map(|char| (char, at - char.len_utf8()))
        } else {
            self.text[at..].chars().next().map(|char| (char, at + char.len_utf8()))
        }
    }

    fn holds(&self, assertion: Assertion, at: usize) -> bool {
        let [before, after] = [true, false].map(|backward| self.char_at(at, backward).map(|it| it.0));
        match assertion {
            Assertion::Start => before.is_none(),
            Assertion::End => after.is_none(),
            Assertion::LineStart => before.is_none_or(is_line_end),
            Assertion::LineEnd => after.is_none_or(is_line_end),
            Assertion::Boundary(is_wanted) => (before.is_some_and(is_word) != after.is_some_and(is_word)) == is_wanted,
        }
    }
}
