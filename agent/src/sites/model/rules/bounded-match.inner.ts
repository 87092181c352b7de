/**
 * Matches a regular expression in a limited number of steps, which neither PCRE nor QuickJS can do under njs. It backtracks as
 * they do, but never tries a branch twice at one position. So its work grows only with the length of the expression times the
 * length of the text, however ambiguous the expression is.
 *
 * A step is far slower than a step of those engines. It therefore runs only where model/expressions/cost.ts cannot
 * show that they will finish in time.
 *
 * The agent and nginx's scripts share this file, so it uses only the syntax that njs has.
 */

interface Instruction {
  /** `star` is a character class with a greedy `*`. It takes one step for a character, where a loop would take three. */
  readonly op: 'character' | 'star' | 'anchor' | 'branch' | 'jump' | 'save' | 'lookahead' | 'accept'
  /** the character class, the anchor, or the opening of the lookahead */
  readonly text: string
  /** the instruction to run next, or to try first; for `save`, the slot of the position */
  first: number
  /** the instruction to try if the first fails; for `lookahead`, the one after its body */
  second: number
  /** for `character` and `star`: by character, whether it is in the class */
  known: Record<string, boolean> | undefined
  /** for `branch` and `star`: by position, the id of the last search that has been there */
  visits: Uint16Array | undefined
}

/** The steps that are left. The matcher counts them down. */
interface Budget {
  steps: number
}

/** Of the form that model/expressions/portable.ts writes. A token is an atom, an opening, `|`, `)` or a quantifier. */
const TOKEN = /\[[^\]]*\]|\\x..|\\.|\((?:\?.)?|(?:[*+?]|\{[\d,]+\})\??|[\s\S]/g
/** Compiling an instruction, or asking the engine about a character, takes about as long as this many steps. */
const SLOW_STEPS = 6
/** A step pays for allocating this many entries of `visits`. */
const VISITS_PER_STEP = 64

/**
 * @param flags as for `RegExp`: `y` if the expression can match only at the start, `i`, and `u` if strings are UTF-16
 * @returns what `RegExp.exec` would; undefined if the budget is used up first
 */
export default function boundedMatch(
  source: string,
  flags: string,
  subject: string,
  budget: Budget,
): RegExpExecArray | null | undefined {
  // Splitting the texts is work too.
  budget.steps -= source.length + subject.length / 8
  if (budget.steps < 0) return undefined
  const program = compile(source.match(TOKEN) ?? [], subject.length, budget)
  const characters = flags.includes('u') ? Array.from(subject) : subject.split('')
  const classFlags = flags.replace('y', '')
  const run: Run = { program, characters, budget, classFlags, classes: {}, searches: 0 }
  const search = newSearch(run, 0, 0)
  const lastStart = flags.includes('y') ? 0 : characters.length
  for (let start = 0; start <= lastStart && budget.steps >= 0; start++) {
    search.next = 0
    search.position = start
    search.slots[0] = start
    if (matches(run, search)) return resultOf(run, subject, search.slots)
  }
  return budget.steps < 0 ? undefined : null
}

/** @param length of the text: a higher count in braces sets no limit */
function compile(tokens: readonly string[], length: number, budget: Budget): Instruction[] {
  const program: Instruction[] = []
  /** By the index of a token that begins an atom: the index after the atom. */
  const ends: number[] = []
  /** By the index of a token that opens a capture: its number. */
  const numbers: number[] = []
  const open: number[] = []
  let captures = 0
  tokens.forEach((token, at) => {
    ends[token === ')' ? (open.pop() as number) : at] = at + 1
    if (token[0] === '(') open.push(at)
    if (token === '(') numbers[at] = ++captures
  })

  function emit(op: Instruction['op'], text: string, first: number): Instruction {
    const instruction = { op, text, first, second: 0, known: undefined, visits: undefined }
    program.push(instruction)
    budget.steps -= SLOW_STEPS
    return instruction
  }

  /** The tokens from `from` to before `to`, which may have `|` between them. */
  function alternatives(from: number, to: number): void {
    const jumps: Instruction[] = []
    for (let at = from; at <= to; at++) {
      let end = at
      while (end < to && tokens[end] !== '|') end = ends[end] as number
      const branch = end < to ? emit('branch', '', program.length + 1) : null
      while (at < end) at = repeated(at)
      if (branch === null) break
      jumps.push(emit('jump', '', 0))
      branch.second = program.length
    }
    jumps.forEach(jump => {
      jump.first = program.length
    })
  }

  /** An atom with its quantifier. Returns the index of the next token. */
  function repeated(at: number): number {
    const end = ends[at] as number
    const quantifier = tokens[end] ?? ''
    if (!/^[*+?{]/.test(quantifier)) {
      atom(at)
      return end
    }
    const counts = countsOf(quantifier)
    const isLoop = counts.max - counts.min > length
    for (let count = 0; count < counts.min && budget.steps-- >= 0; count++) atom(at)
    const isLazy = quantifier.length > 1 && quantifier.endsWith('?')
    if (isLoop && !isLazy && end === at + 1) emit('star', tokens[at] as string, 0)
    else optional(at, isLoop ? Infinity : counts.max - counts.min, isLazy)
    return end + 1
  }

  /** Up to `max` times the atom. */
  function optional(at: number, max: number, isLazy: boolean): void {
    const branches: Instruction[] = []
    const loopStart = program.length
    const copies = max === Infinity ? 1 : max
    for (let count = 0; count < copies && budget.steps >= 0; count++) {
      branches.push(emit('branch', '', program.length + 1))
      atom(at)
    }
    if (max === Infinity) emit('jump', '', loopStart)
    branches.forEach(branch => {
      branch.second = isLazy ? branch.first : program.length
      if (isLazy) branch.first = program.length
    })
  }

  function atom(at: number): void {
    const token = tokens[at] as string
    const closing = (ends[at] as number) - 1
    if (token === '(') {
      emit('save', '', 2 * (numbers[at] as number))
      alternatives(at + 1, closing)
      emit('save', '', 2 * (numbers[at] as number) + 1)
    } else if (token === '(?:') {
      alternatives(at + 1, closing)
    } else if (token[0] === '(') {
      const lookahead = emit('lookahead', token, program.length + 1)
      alternatives(at + 1, closing)
      emit('accept', '', 0)
      lookahead.second = program.length
    } else {
      emit(/^(?:[$^]|\\b)$/i.test(token) ? 'anchor' : 'character', token, 0)
    }
  }

  alternatives(0, tokens.length)
  emit('save', '', 1)
  emit('accept', '', 0)
  return program
}

function countsOf(quantifier: string): { min: number; max: number } {
  const braces = /^\{(\d+)(,?)(\d*)/.exec(quantifier)
  if (braces === null)
    return { min: quantifier[0] === '+' ? 1 : 0, max: quantifier[0] === '?' ? 1 : Infinity }
  const min = Number(braces[1])
  if (braces[2] === '') return { min, max: min }
  return { min, max: braces[3] === '' ? Infinity : Number(braces[3]) }
}

interface CharacterClass {
  readonly expression: RegExp
  readonly known: Record<string, boolean>
}

interface Run {
  readonly program: readonly Instruction[]
  readonly characters: readonly string[]
  readonly budget: Budget
  readonly classFlags: string
  /** by their text */
  readonly classes: Record<string, CharacterClass>
  /** How many were begun. The budget keeps it within the range of `visits`. */
  searches: number
}

/** The search for the whole expression, or for one lookahead. */
interface Search {
  /** from 1 */
  readonly id: number
  /** where each capture begins and ends */
  readonly slots: number[]
  /** Pairs: an instruction and a position to try, or the complement of a slot and its earlier value. */
  readonly stack: number[]
  /** index of an instruction */
  next: number
  position: number
}

/** Whether the program reaches `accept`. */
function matches(run: Run, search: Search): boolean {
  while (run.budget.steps-- > 0) {
    const instruction = run.program[search.next++] as Instruction
    if (instruction.op === 'accept') return true
    if (!execute(run, search, instruction) && !backtrack(search)) return false
  }
  return false
}

/** Whether the search may go on. */
function execute(run: Run, search: Search, instruction: Instruction): boolean {
  switch (instruction.op) {
    case 'character':
      return fits(run, instruction, search.position++)
    case 'star':
      return takeAll(run, search, instruction)
    case 'branch': {
      const visits = instruction.visits ?? newVisits(run, instruction)
      if (visits[search.position] === search.id) return false
      visits[search.position] = search.id
      search.stack.push(instruction.second, search.position)
      search.next = instruction.first
      return true
    }
    case 'jump':
      search.next = instruction.first
      return true
    case 'save':
      save(search, instruction.first, search.position)
      return true
    case 'anchor':
      return isAtAnchor(run, instruction.text, search.position)
    default:
      return looksAhead(run, search, instruction)
  }
}

/** Takes the characters of a `star`, and notes each position as a way back. False if it reaches a position that it has tried. */
function takeAll(run: Run, search: Search, star: Instruction): boolean {
  const visits = star.visits ?? newVisits(run, star)
  while (visits[search.position] !== search.id && run.budget.steps-- > 0) {
    visits[search.position] = search.id
    if (!fits(run, star, search.position)) return true
    search.stack.push(search.next, search.position++)
  }
  return false
}

function newVisits(run: Run, instruction: Instruction): Uint16Array {
  run.budget.steps -= run.characters.length / VISITS_PER_STEP
  instruction.visits = new Uint16Array(run.characters.length + 1)
  return instruction.visits
}

function fits(run: Run, instruction: Instruction, position: number): boolean {
  const character = run.characters[position]
  if (character === undefined) return false
  instruction.known ??= classOf(run, instruction.text).known
  return instruction.known[character] ?? isInClass(run, instruction.text, character)
}

function classOf(run: Run, text: string): CharacterClass {
  run.classes[text] ??= { expression: new RegExp(text, run.classFlags), known: {} }
  return run.classes[text]
}

/** The engine decides which characters a class has, so both matchers agree on classes and on case. */
function isInClass(run: Run, text: string, character: string | undefined): boolean {
  if (character === undefined) return false
  const members = classOf(run, text)
  const isKnown = members.known[character] !== undefined
  run.budget.steps -= isKnown ? 1 : SLOW_STEPS
  members.known[character] ??= members.expression.test(character)
  return members.known[character]
}

function save(search: Search, slot: number, position: number): void {
  search.stack.push(~slot, search.slots[slot] ?? -1)
  search.slots[slot] = position
}

/** Returns to the last branch. False if there is none. */
function backtrack(search: Search): boolean {
  while (search.stack.length > 0) {
    search.position = search.stack.pop() as number
    search.next = search.stack.pop() as number
    if (search.next >= 0) return true
    search.slots[~search.next] = search.position
  }
  return false
}

function looksAhead(run: Run, search: Search, instruction: Instruction): boolean {
  const ahead = newSearch(run, instruction.first, search.position)
  const isFound = matches(run, ahead)
  run.budget.steps -= SLOW_STEPS + ahead.slots.length
  search.next = instruction.second
  if (instruction.text === '(?!') return !isFound
  ahead.slots.forEach((position, slot) => {
    if (position >= 0) save(search, slot, position)
  })
  return isFound
}

function newSearch(run: Run, next: number, position: number): Search {
  return { id: ++run.searches, slots: [], stack: [], next, position }
}

function isAtAnchor(run: Run, anchor: string, position: number): boolean {
  if (anchor === '^') return position === 0
  if (anchor === '$') return position === run.characters.length
  const isBoundary =
    isInClass(run, '\\w', run.characters[position - 1]) !==
    isInClass(run, '\\w', run.characters[position])
  return isBoundary === (anchor === '\\b')
}

function resultOf(run: Run, input: string, slots: readonly number[]): RegExpExecArray {
  const texts: (string | undefined)[] = []
  for (let slot = 0; slot < slots.length; slot += 2) {
    const end = slots[slot + 1] ?? -1
    texts.push(end < 0 ? undefined : run.characters.slice(slots[slot], end).join(''))
  }
  const index = run.characters.slice(0, slots[0]).join('').length
  return Object.assign(texts, { index, input }) as RegExpExecArray
}
