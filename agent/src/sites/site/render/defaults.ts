/**
 * Keeps the server blocks of sites short. The "default lines" are the directives that most sites
 * have, such as `gzip on`. They are written once, into shared files, and
 * `SharedDefaults.replaceWithIncludes` replaces them in a block by an `include`. server.ts defines
 * these lines, in sections such as "proxying" and "compression".
 *
 * A server block includes a file only if the block has every line of that file. So sharing never
 * changes what a site does.
 */
import {
  BLANK_LINE,
  comment,
  type Statements,
  sharedFile,
} from '../../compiler/output/directives.ts'
import type { Statement } from '../../model/rules/directives.ts'

/** A group of default lines, with the values that a site without options has. */
export interface Section {
  /**
   * The name of the file that has only this section. A server block includes that file if it has
   * this section, but differs in another.
   */
  readonly name: string
  readonly title: string
  readonly statements: Statements
}

export class SharedDefaults {
  /** For each section: the keys of its lines (`keyOf`), and the `include` of its file. */
  readonly #sections: readonly { readonly keys: readonly string[]; readonly file: Statement }[]
  /** The `include` of the file that has all sections. */
  readonly #whole: Statement

  /**
   * @param suffix the suffix of the file names, such as `-1.3` for the default lines of sites with
   * the defaults of 1.3
   */
  constructor(suffix: string, sections: readonly Section[]) {
    const contentOf = ({ title, statements }: Section) => [comment(title), ...statements]
    this.#sections = sections.map(section => ({
      keys: section.statements.map(keyOf),
      // `sharedFile` returns an `include`, with the content of the included file attached.
      file: sharedFile(`defaults/${section.name}${suffix}.conf`, contentOf(section)),
    }))
    this.#whole = sharedFile(`site-defaults${suffix}.conf`, [
      comment('What a site has unless its options say otherwise.'),
      ...sections.flatMap(section => [BLANK_LINE, ...contentOf(section)]),
    ])
  }

  /**
   * Returns the same configuration, with includes in place of the shared lines.
   * @param statements the lines of a block. The includes come first in the result, so the order of
   * these lines must not matter.
   */
  replaceWithIncludes(statements: Statements): Statements {
    const ownKeys = statements.map(keyOf)
    const present = new Set(ownKeys)
    const shared = this.#sections.filter(({ keys }) => keys.every(key => present.has(key)))
    const replaced = new Set(shared.flatMap(({ keys }) => keys))

    const files =
      shared.length === this.#sections.length ? [this.#whole] : shared.map(({ file }) => file)
    return [...files, ...statements.filter((_, index) => !replaced.has(ownKeys[index] ?? ''))]
  }
}

/** Returns a text that is equal for equal statements. */
function keyOf(statement: Statement): string {
  return statement.type === 'directive' && statement.block === undefined
    ? JSON.stringify([statement.name, ...statement.args])
    : JSON.stringify(statement)
}
