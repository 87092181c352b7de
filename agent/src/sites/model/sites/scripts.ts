/**
 * Which files of a directory could be the site's own source. nginx and `explain` use the same regular expressions. They are for a
 * decoded path, with the flags `i` and `s`, and take linear time.
 */

/** Of a site or a path. The table of options imports this file, so it cannot use the types that derive from that table. */
interface Settings {
  readonly serveScripts?: boolean | undefined
  readonly fallback?: string | undefined
}

const SCRIPTS = [
  String.raw`php\w{0,16}|phtml?|pht|phar|inc`,
  'aspx?|as[acmh]x|(?:cs|vb)html|jsp[xf]?|cf[mc]',
  'erb|f?cgi|wsgi|psgi|py[cow]?|rb|pm',
].join('|')
/** Such as `web.py-0.62.tar.gz`. Without a version, as in `config.php.zip`, an archive may be a script's backup. */
const RELEASES = String.raw`(?:py|rb|p[lm])[-_]v?\d\d?(?:\.\d{1,3}){1,3}(?:[.-]?(?:a|b|rc|dev|post)\d+)?\.(?:tar\.(?:[gx]z|bz2|zst)|tgz|zip)`
/** Such as `mode.php.js`, `index.php.html` and `meeting.3.15.PM.mov`. */
const ASSETS = [
  'html?|css|m?js|map|json|wasm|woff2?|[ot]tf',
  'svg|png|jpe?g|gif|webp|avif|ico|heic|tiff?',
  'mp[34]|m4[av]|webm|og[gv]|mov|mkv|avi|wav|flac',
  'pdf|epub|docx?|xlsx?|pptx?|od[pst]|[ct]sv',
  'whl|egg|gem|deb|rpm|apk|dmg|msi|exe|iso',
  RELEASES,
].join('|')
/** Perl's `pl` is also the code of Polish, as in `manual.pl.txt` and `film.pl.vtt`. */
const TRANSLATIONS = String.raw`(?:${ASSETS}|txt|md|xml|vtt|srt|[pm]o|xlf|ftl|ya?ml|toml|properties|resx)(?:\.(?:gz|br|zst))?`

/**
 * Matches these extensions with any further suffix, as in `config.php.bak`, `models.py~` and
 * `login.pl copy`, unless the name ends with one of `exceptions`. Only the last name of the path is
 * searched. `(?!.)` is the end: PCRE's `$` also matches before a final newline. `(?=\w\w)` keeps a
 * path full of dots from trying every exception at each of them.
 */
function withAnySuffix(extensions: string, exceptions: string): string {
  return String.raw`/(?=[^/]*$)(?=.*\.(?:${extensions})(?![a-z0-9]))(?!.*\.(?=\w\w)(?:${exceptions})(?!.))`
}

const HIDDEN_SCRIPTS: readonly string[] = [
  withAnySuffix(SCRIPTS, ASSETS),
  withAnySuffix('pl', TRANSLATIONS),
]

/** A name that begins with a dot. */
export const HIDDEN_NAME = String.raw`/\.(?!well-known/)`

export function isHiddenName(path: string): boolean {
  return new RegExp(HIDDEN_NAME).test(path)
}

/** The expressions for the scripts that a directory treats as missing. */
export function hiddenScriptsOf({ serveScripts }: Settings): readonly string[] {
  return serveScripts ? [] : HIDDEN_SCRIPTS
}

export function isHiddenScript(path: string, location: Settings): boolean {
  return hiddenScriptsOf(location).some(source => new RegExp(source, 'is').test(path))
}

/** A fallback that is a script or has a hidden name is not used: every unknown path would show it. */
export function fallbackOf({ fallback, serveScripts }: Settings): string | undefined {
  if (fallback === undefined || isHiddenName(fallback)) return undefined
  return isHiddenScript(fallback, { serveScripts }) ? undefined : fallback
}
