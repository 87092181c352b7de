/** The files of raft-nginx that the operator's configuration includes. */
import { type Directive, flatten } from './syntax.ts'

/** The link to the newest generation, in the directory of nginx's main file. */
export const COMPILED_LINK = 'raft-compiled'

/** The snippets for servers and locations. The others lead to the compiled files. */
const SNIPPET =
  /(?:^|\/)snippets\/raft-nginx\/(rules(?!-http|-pools)[\w-]*|pool[\w-]*|acme-(?:challenge|site)|server|traffic(?:-only)?)\.conf$/
const NO_STEPS = ['base', 'agent', 'answer']

export function isSnippetPattern(pattern: string): boolean {
  return SNIPPET.test(pattern)
}

export function isCompiledPattern(pattern: string): boolean {
  return pattern.includes(`${COMPILED_LINK}/`)
}

/** The name of our snippet that the directive includes, without `.conf`. */
export function snippetOf({ name, args }: Directive): string | null {
  return (name === 'include' && SNIPPET.exec(args[0] ?? '')?.[1]) || null
}

/** The kind of rule that the directive applies; `all` for rules.conf. */
export function stepOf(directive: Directive): string | null {
  const match = /^rules(?:-([a-z]+))?$/.exec(snippetOf(directive) ?? '')
  const kind = match && (match[1] ?? 'all')
  return kind === null || NO_STEPS.includes(kind) ? null : kind
}

/** Whether the server applies rules, or reads the allow list. */
export function usesRules(server: Directive): boolean {
  return flatten(server.block).some(each => stepOf(each) !== null || readsAllowList(each))
}

function readsAllowList({ args }: Directive): boolean {
  return args.some(word => /\$\{?raft_(?:allowed|stranger)\b/.test(word))
}
