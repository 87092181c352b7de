/** Which file names are the source of server-side scripts. nginx and `explain` use the same regular expression. */

/** Of a site or a path. The table of options imports this file, so it cannot use the types that derive from that table. */
interface Settings {
  readonly serveScripts?: boolean | undefined
  readonly fallback?: string | undefined
}

/** Also with any further suffix, as in `config.php.bak`, `config.php~` and `config.php-dist`. */
const SERVER_PAGES = String.raw`php\w{0,16}|phtml?|pht|phar|inc|aspx?|as[acmh]x|(?:cs|vb)html|jsp[xf]?|cf[mc]|erb|f?cgi|wsgi|psgi`
/** Some of these are also codes of languages or countries, as in `manual.pl.txt`. So only the suffix of a backup or a compressed copy may follow. */
const PROGRAMS = 'py[cow]?|rb|p[lm]'
const BACKUP = String.raw`(?:[._-](?:bak|backup|old|orig|save|swp|tmp|copy|dist|gz|br|zst|bz2|xz|\d+)){0,4}[~#]?`
/** Such as `mode.php.js` and `index.php.html`. */
const ASSETS = [
  'html?|css|m?js|map|json|wasm|woff2?|[ot]tf',
  'svg|png|jpe?g|gif|webp|avif|ico|mp[34]|webm|ogg',
  'pdf|epub|docx|xlsx|pptx',
].join('|')

/** For a decoded path, ignoring case. A file name has at most 255 bytes, which also limits backtracking. */
export const SCRIPT_PATH = [
  String.raw`\.(?:${SERVER_PAGES})(?![a-z0-9])(?![^/]{0,255}\.(?:${ASSETS})$)[^/]{0,255}$`,
  String.raw`\.(?:${PROGRAMS})${BACKUP}$`,
].join('|')

/** A name that begins with a dot. */
export const HIDDEN_NAME = String.raw`/\.(?!well-known/)`

const SCRIPT = new RegExp(SCRIPT_PATH, 'i')

export function isHiddenName(path: string): boolean {
  return new RegExp(HIDDEN_NAME).test(path)
}

/** Whether a directory with this setting treats a file with this path as missing. */
export function isHiddenScript(path: string, { serveScripts }: Settings): boolean {
  return !serveScripts && SCRIPT.test(path)
}

/** A fallback that is a script or has a hidden name is not used: every unknown path would show it. */
export function fallbackOf(location: Settings): string | undefined {
  const { fallback } = location
  if (fallback === undefined || isHiddenName(fallback)) return undefined
  return isHiddenScript(fallback, location) ? undefined : fallback
}
