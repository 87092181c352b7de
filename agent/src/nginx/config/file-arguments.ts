/** Which directives name a file, and what nginx does with it. From the sources of nginx, njs and lua-nginx-module. No I/O. */
import type { Directive } from './syntax.ts'

/** A file in such a language may name further files. */
export type Language = 'njs' | 'lua' | 'xslt' | 'modsecurity'

export interface FileArgument {
  /** Its position among the arguments. */
  readonly index: number
  /** What a relative name is resolved against: the folder of the main file, or nginx's prefix. */
  readonly base: 'folder' | 'prefix'
  /**
   * - `reads`: a file, or a directory of files, that belongs to the configuration
   * - `searches`: a directory in which other directives find their files
   * - `uses`: something of the host, such as a module or a site's content
   * - `creates`: nginx creates it, but not its parent
   */
  readonly role: 'reads' | 'searches' | 'uses' | 'creates'
  readonly language?: Language
}

const LAST = -1
const IN_FOLDER = { index: 0, base: 'folder', role: 'reads' } as const
const IN_PREFIX = { index: 0, base: 'prefix', role: 'reads' } as const

/** The first row that matches applies. */
const TABLE: readonly (readonly [RegExp, FileArgument])[] = [
  [/^(?:include|auth_basic_user_file|quic_host_key|js_fetch_trusted_certificate)$/, IN_FOLDER],
  [/^js_import$/, { ...IN_FOLDER, index: LAST, language: 'njs' }],
  [/^js_preload_object$/, { ...IN_FOLDER, index: LAST }],
  [/^js_path$/, { ...IN_FOLDER, role: 'searches' }],
  [/^set_by_lua_file$/, { ...IN_PREFIX, index: 1, language: 'lua' }],
  [/_by_lua_file$/, { ...IN_PREFIX, language: 'lua' }],
  [/^xslt_stylesheet$/, { ...IN_PREFIX, language: 'xslt' }],
  [/^modsecurity_rules_file$/, { ...IN_PREFIX, language: 'modsecurity' }],
  [/^(?:xml_entities|perl_require|perl_modules|geoip_(?:country|city|org)|geoip2)$/, IN_PREFIX],
  [/ssl_(?:\w*certificate(?:_key)?|crl|dhparam|session_ticket_key)$/, IN_FOLDER],
  [/^(?:root|alias|load_module)$/, { ...IN_PREFIX, role: 'uses' }],
  [
    /^(?:(?:access|error)_log|\w+_(?:cache|temp)_path|lock_file)$/,
    { ...IN_PREFIX, role: 'creates' },
  ],
  // ssl_password_file, ssl_stapling_file, and the like in modules of others.
  [/_(?:file|keytab)$/, IN_FOLDER],
]

/** The commands of OpenSSL's SSL_CONF_cmd whose value is a file or a directory. */
const SSL_FILE_COMMAND = /^(?:Certificate|PrivateKey|DHParameters|\w+File|\w+CAPath)$/i
/** Values that stand where a file could. */
const NO_FILE = /^(?:off$|stderr$|(?:syslog|memory|data|engine|store):|$)/
/** The lines of these blocks are data, even if they look like directives. */
const TABLES = /^(?:map|geo|types|split_clients|charset_map)$/

export function fileArgumentOf({ name, args }: Directive): FileArgument | null {
  // An included table may have a million networks.
  if (!/^[a-z]/.test(name)) return null
  const isFileCommand = name.endsWith('ssl_conf_command') && SSL_FILE_COMMAND.test(args[0] ?? '')
  const row = isFileCommand
    ? { ...IN_FOLDER, index: 1 }
    : TABLE.find(([names]) => names.test(name))?.[1]
  if (row === undefined) return null
  const index = row.index === LAST ? args.length - 1 : row.index
  return NO_FILE.test(args[index] ?? '') ? null : { ...row, index }
}

/** The directives at any depth, without the entries of `map` and similar blocks. */
export function directivesIn(block: readonly Directive[]): Directive[] {
  return block.flatMap(directive => [
    directive,
    ...(TABLES.test(directive.name) ? [] : directivesIn(directive.block ?? [])),
  ])
}
