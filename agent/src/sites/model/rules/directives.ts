/** Generated nginx configuration as data. compiler/output has the functions that build it, and the printer. */

export type Statement = Directive | Rows | Comment | Slot
export type Statements = readonly Statement[]

export interface Directive {
  readonly type: 'directive'
  /** In a `map` or a `geo`, the key. */
  readonly name: string
  /** as nginx is to read them: without quotes or escapes */
  readonly args: readonly string[]
  /** its arguments get quotes even if they need none */
  readonly isQuoted?: true
  /** missing: it ends with `;` */
  readonly block?: Statements | undefined
  /** what its arguments need */
  readonly definitions?: readonly Definition[] | undefined
}

/** The body of a table. It may be huge, so a row is no object of its own. */
export interface Rows {
  readonly type: 'rows'
  /** Called each time the table is printed. */
  readonly pairs: () => Iterable<readonly [key: string, value: string]>
  readonly perLine: number
}

export interface Comment {
  readonly type: 'comment'
  /** none: an empty line */
  readonly lines: readonly string[]
}

/** Where other kinds of rule may add directives to a site. They change with each generation, and the site does not. */
export interface Slot {
  readonly type: 'slot'
  readonly key: SlotKey
}

/** In a site's server, `site NAME` comes before the rules and `gate NAME` applies them. */
export type SlotKey = `${'site' | 'gate'} ${string}`

/** Directives at http level, such as a `map`. They are printed once, and only if an argument uses them. */
export interface Definition {
  readonly name: string
  readonly statements: Statements
  /** They are a file of this name in the generation instead. */
  readonly isFile?: true
}
