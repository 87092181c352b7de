/**
 * The lines that most sites have are written once, in files that the sites include. A block gets such a file only if it would have
 * every line of it, so sharing never changes what a site does.
 */
import {
  BLANK_LINE,
  comment,
  type Statements,
  sharedFile,
} from '../../../compiler/output/directives.ts'
import type { Statement } from '../../../model/rules/directives.ts'

/** Lines that belong together, as a site without options has them. */
export interface Section {
  /** Name of the section's own file, which a block includes if it cannot share all sections. */
  readonly name: string
  readonly title: string
  readonly statements: Statements
}

export class Defaults {
  readonly #sections: readonly { readonly keys: readonly string[]; readonly file: Statement }[]
  readonly #whole: Statement

  /** @param suffix the suffix of the file names */
  constructor(suffix: string, sections: readonly Section[]) {
    const contentOf = ({ title, statements }: Section) => [comment(title), ...statements]
    this.#sections = sections.map(section => ({
      keys: section.statements.map(keyOf),
      file: sharedFile(`defaults/${section.name}${suffix}.conf`, contentOf(section)),
    }))
    this.#whole = sharedFile(`site-defaults${suffix}.conf`, [
      comment('What a site has unless its options say otherwise.'),
      ...sections.flatMap(section => [BLANK_LINE, ...contentOf(section)]),
    ])
  }

  /**
   * Returns the same configuration, with includes in place of the shared lines.
   * @param statements their order must not matter
   */
  share(statements: Statements): Statements {
    const own = statements.map(keyOf)
    const present = new Set(own)
    const shared = this.#sections.filter(({ keys }) => keys.every(key => present.has(key)))
    const replaced = new Set(shared.flatMap(({ keys }) => keys))
    const files =
      shared.length === this.#sections.length ? [this.#whole] : shared.map(({ file }) => file)
    return [...files, ...statements.filter((_, at) => !replaced.has(own[at] ?? ''))]
  }
}

function keyOf(statement: Statement): string {
  return statement.type === 'directive' && statement.block === undefined
    ? JSON.stringify([statement.name, ...statement.args])
    : JSON.stringify(statement)
}
