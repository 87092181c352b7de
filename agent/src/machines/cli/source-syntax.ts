/** Parses an author's source file. The parser knows no TypeScript, so esbuild removes the types first. */
import { extname } from 'node:path'
import { type AnyNode, type Program, parse } from 'acorn'
import type { Loader } from 'esbuild'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { loadEsbuild } from './esbuild.ts'

/** These options of the parser fit ES modules and CommonJS alike. */
export const SYNTAX = {
  ecmaVersion: 'latest',
  allowAwaitOutsideFunction: true,
  allowImportExportEverywhere: true,
  allowReturnOutsideFunction: true,
} as const

/** Stands for `import.meta`, with which esbuild would take a CommonJS file for an ES module. */
export const IMPORT_META = 'importMeta'

/** Removes the types. Returns '' for a source with a mistake, which the build then reports with its place. */
export async function asJavaScript(source: string, path: string): Promise<string> {
  const neutral = source.replace(/\bimport\s*\.\s*meta\b/g, IMPORT_META)
  const loader = extname(path).replace(/^\.[cm]?/, '') as Loader
  // Each kind of decorators has syntax that the other refuses.
  for (const experimentalDecorators of [true, false]) {
    const tsconfigRaw = JSON.stringify({ compilerOptions: { experimentalDecorators } })
    const result = await loadEsbuild()
      .transform(neutral, { loader, target: 'es2022', minifyWhitespace: true, tsconfigRaw })
      .catch(() => null)
    if (result !== null) return result.code
  }
  return ''
}

export async function programOf(source: string, path: string): Promise<Program | null> {
  const code = await asJavaScript(source, path)
  return parsedOrNull(() => parse(code, SYNTAX))
}

/** The value of a string, or of a template without expressions. */
export function stringOf(node: AnyNode | undefined): string | null {
  if (node?.type === 'Literal') return typeof node.value === 'string' ? node.value : null
  if (node?.type !== 'TemplateLiteral' || node.expressions.length > 0) return null
  return node.quasis[0]?.value.cooked ?? null
}

/** Returns `b` for the variable `b`, for `a.b`, and for the property `b: …`. */
export function nameOf(node: AnyNode | undefined): string | null {
  if (node?.type === 'Identifier') return node.name
  if (node?.type === 'MemberExpression' && !node.computed) return nameOf(node.property)
  if (node?.type === 'Property' && !node.computed) return nameOf(node.key) ?? stringOf(node.key)
  return null
}
