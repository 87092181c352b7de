/**
 * Recognizes a migration that has run before. Each has two hashes: the legacy hash in `_raft_migrations`, and a more
 * exact fingerprint, which a stored database may lack. Both are stored, so these rules never change.
 */
import { createHash } from 'node:crypto'
import type { Migration } from './definition.ts'
import { essenceOfFunction, respellingsOf } from './function-essence.ts'
import { essenceOfSql } from './sql-essence.ts'

/** Matches a comment, quoted text, a word or any other character. */
const LEGACY_SQL_TOKEN = /--.*|\/\*[\s\S]*?\*\/|'[^']*'|"[^"]*"|`[^`]*`|\w+|\S/g
/** Matches a token of JavaScript. A property keeps its dot, and a template is split like code. */
const LEGACY_SCRIPT_TOKEN =
  /(?<!:)\/\/.*|\/\*[\s\S]*?\*\/|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'|\.{3}|\.?[\w$]+|\S/g

export interface Fingerprint {
  readonly hash: string
  /** The variables that a function uses but does not declare. They are not part of the hash, since the bundler may rename them. */
  readonly outerNames: readonly string[]
}

/** Comments, layout and line endings do not count. */
export function fingerprintOf(migration: Migration): Fingerprint {
  if (typeof migration === 'string')
    return { hash: sha256(essenceOfSql(migration)), outerNames: [] }
  const { essence, outerNames } = essenceOfFunction(String(migration))
  return { hash: sha256(essence), outerNames }
}

export function legacyHashOf(migration: Migration): string {
  return typeof migration === 'string'
    ? sha256(legacyTokens(migration, LEGACY_SQL_TOKEN).join(' '))
    : legacyScriptHash(String(migration))
}

/** The legacy hashes that a function can have had in other bundles: they depend on the name of a variable between quotes. */
export function legacyHashesOfFunction(source: string): string[] {
  const hash = legacyScriptHash(source)
  return respellingsOf(source, other => legacyScriptHash(other) !== hash).map(legacyScriptHash)
}

/** Finds the file of a migration by its text, also after the author's code has copied or extended the list. */
export function textIdOf(sql: string): string {
  return sha256(sql).slice(0, 16)
}

function legacyScriptHash(source: string): string {
  const essence = legacyTokens(source, LEGACY_SCRIPT_TOKEN)
    .map(token => (/^[A-Za-z_$]/.test(token) ? token.replace(/\d+$/, '') : token))
    .join(' ')
    .replace(/ ([\w$]+) : \1(?= )/g, ' $1')
  return sha256(essence)
}

function legacyTokens(text: string, pattern: RegExp): string[] {
  const tokens = text.replaceAll('\r\n', '\n').match(pattern) ?? []
  return tokens.filter(token => !/^(?:--|\/[/*]|;)/.test(token))
}

function sha256(text: string): string {
  return createHash('sha256').update(text).digest('hex')
}
