/**
 * Which files of a directory could be the site's own source. nginx and `explain` use the same regular expressions. They are for a
 * decoded path, with the flags `i` and `s`, and take linear time.
 */

/** Of a site or a path. The table of options imports this file, so it cannot use the types that derive from that table. */
interface Settings {
  readonly serveScripts?: boolean | undefined
  readonly fallback?: string | undefined
  /** The directory cannot be the one of the site's application, so programs in it are downloads. */
  readonly hasDownloads?: boolean | undefined
}

/** A web server runs these where they lie, among the public files. */
const SERVER_PAGES = String.raw`php\w{0,16}|phtml?|pht|aspx?|as[acmh]x|(?:cs|vb)html|jsp[xf]?|cf[mc]|erb|f?cgi|wsgi|psgi`
/** Some of these are also codes of languages or countries, as in `manual.pl.txt`. So only the suffix of a backup or a compressed copy may follow. */
const PROGRAMS = 'pyw?|rb|p[lm]'
/** SMB shares ignore final dots and spaces. */
const BACKUP = String.raw`(?:[._-](?:bak|backup|old|orig|save|swp|tmp|copy|dist|gz|br|zst|bz2|xz|\d+)){0,4}[~#. ]*$`
/** Such as `mode.php.js` and `index.php.html`. */
const ASSETS = [
  'html?|css|m?js|map|json|wasm|woff2?|[ot]tf',
  'svg|png|jpe?g|gif|webp|avif|ico|mp[34]|webm|ogg',
  'pdf|epub|docx|xlsx|pptx',
].join('|')
/** Applications have their entry points and their passwords in files with such paths. */
const APPLICATION_NAMES = String.raw`settings|config|secret|credential|database|[aw]sgi|/(?:app|db|index|main|manage|server)\.`

/** Also with any further suffix, as in `config.php.bak` and `config.php~`. Only the last name of the path is searched. */
function withAnySuffix(extensions: string): string {
  return String.raw`/(?=[^/]*$)(?=.*\.(?:${extensions})(?![a-z0-9]))(?!.*\.(?:${ASSETS})$)`
}

const ALL_SCRIPTS: readonly string[] = [
  withAnySuffix(`${SERVER_PAGES}|phar|inc`),
  String.raw`\.(?:${PROGRAMS}|py[co])${BACKUP}`,
]

/** `setup.py` and `tool.phar` are not among them. */
const SCRIPTS_AMONG_DOWNLOADS: readonly string[] = [
  withAnySuffix(SERVER_PAGES),
  String.raw`\.(?:inc|py[co])${BACKUP}`,
  String.raw`^(?=.*\.(?:${PROGRAMS})${BACKUP}).*(?:${APPLICATION_NAMES})`,
]

/** A name that begins with a dot. */
export const HIDDEN_NAME = String.raw`/\.(?!well-known/)`

export function isHiddenName(path: string): boolean {
  return new RegExp(HIDDEN_NAME).test(path)
}

/** The expressions for the scripts that a directory treats as missing. */
export function hiddenScriptsOf({ serveScripts, hasDownloads }: Settings): readonly string[] {
  if (serveScripts) return []
  return hasDownloads ? SCRIPTS_AMONG_DOWNLOADS : ALL_SCRIPTS
}

export function isHiddenScript(path: string, location: Settings): boolean {
  return hiddenScriptsOf(location).some(source => new RegExp(source, 'is').test(path))
}

/** A fallback that is a script or has a hidden name is not used: every unknown path would show it. */
export function fallbackOf({ fallback, serveScripts }: Settings): string | undefined {
  if (fallback === undefined || isHiddenName(fallback)) return undefined
  return isHiddenScript(fallback, { serveScripts }) ? undefined : fallback
}
