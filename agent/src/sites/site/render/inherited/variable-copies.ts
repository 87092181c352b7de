/**
 * Sites use no variable of the operator's, because nginx would no longer start once it is deleted.
 * They use a copy of its definition instead, and of each definition that it depends on.
 */
import { type Directive, unescaped } from '../../../../nginx/config/syntax.ts'
import { block, directive } from '../../../compiler/output/directives.ts'
import { concat, type Value, variable, verbatim } from '../../../compiler/output/values.ts'

/** Variables that nginx itself defines, and numbered captures. */
const BUILT_IN =
  /^(?:(?:(?:sent_|upstream_)?http|arg|cookie)_\w+|request_(?:uri|method|filename)|(?:document_)?uri|(?:is_)?args|query_string|(?:upstream_)?status|host|server_(?:name|port)|remote_(?:addr|user)|scheme|https|content_type|\d)$/
const DEFINING = /^(?:map|geo|split_clients)$/
const VARIABLE = /(\$(?:\d|\w+|\{\w+\}))/

export class VariableCopies {
  readonly #prefix: string
  readonly #http: readonly Directive[]
  /** By the operator's name. */
  readonly #copies = new Map<string, Value | null>()

  /** @param prefix of the copies' names */
  constructor(prefix: string, http: readonly Directive[]) {
    this.#prefix = prefix
    this.#http = http
  }

  /**
   * Returns the argument with copies for the operator's variables. Null if one cannot be copied, such as that of a script.
   * @param key of the entry in a `map`, whose named captures the argument may use
   */
  rewrite(argument: string, key = ''): Value | null {
    const parts = argument.split(VARIABLE).map(part => {
      const name = /^\$\{?(\w+)/.exec(part)?.[1]
      const isKept = name === undefined || BUILT_IN.test(name) || key.includes(`<${name}>`)
      return isKept ? verbatim(part) : this.#copyOf(name)
    })
    return parts.every(part => part !== null) ? concat(parts) : null
  }

  #copyOf(name: string): Value | null {
    if (!this.#copies.has(name)) {
      // A definition that depends on itself finds this null.
      this.#copies.set(name, null)
      this.#copies.set(name, this.#define(name, `${this.#prefix}_${this.#copies.size}`))
    }
    return this.#copies.get(name) ?? null
  }

  #define(name: string, copy: string): Value | null {
    const found = this.#http.findLast(
      line => DEFINING.test(line.name) && line.args.at(-1) === `$${name}`,
    )
    if (found === undefined) return null
    const subject = this.#rewriteAll(found.args.slice(0, -1))
    const entries = (found.block ?? []).map(line => {
      const values = this.#rewriteAll(line.args, line.name)
      return values && directive(unescaped(line.name), ...values)
    })
    if (subject === null || !entries.every(entry => entry !== null)) return null
    return variable(copy, [block(found.name, [...subject, variable(copy)], entries)])
  }

  #rewriteAll(args: readonly string[], key?: string): Value[] | null {
    const values = args.map(each => this.rewrite(unescaped(each), key))
    return values.every(value => value !== null) ? values : null
  }
}
