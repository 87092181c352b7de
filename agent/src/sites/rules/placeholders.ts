/**
 * Finds the placeholders and variables of other tools in redirects and headers, such as `:slug` or
 * `${uri}`. Our rules replace only `$0` to `$9`, so visitors would get any other placeholder as
 * literal text. Each exported function returns a message for the user, or null if it finds nothing.
 * Real URLs may contain such text too, so most messages are only warnings. Only new input is
 * checked, so a stored rule with such text keeps working.
 */

/** The variables that are looked for in both targets and header values. */
const VARIABLES = [
  /[$%#]\{[^{}\s]{0,100}\}/, // nginx, Apache, Cloudflare
  /\{\{[^{}]{1,100}\}\}/, // Akamai
  /\$(?:[a-z_]\w*|&)/,
  /:splat\b/,
]
const IN_BRACES = /\{\w[\w.:*-]{0,100}\}/ // HubSpot, IIS, Caddy
/**
 * Matches placeholders in a target. Besides `VARIABLES` and `{name}`, these are `:slug`, `[name]`,
 * `%1`, `%postname%`, `\1`, `<name>`, `(.*)` and a wildcard `*`.
 */
const IN_TARGETS = anyOf(
  ...VARIABLES,
  IN_BRACES,
  /(?<=[/=?&#._-]):[a-z_]\w*(?![\w:])|(?<=\/):\d(?![\w:])/, // not Special:Search, nor SharePoint's /:w:/
  /(?<![\w\]])\[[a-z][\w.-]{0,100}\]|\[\/\w{1,100}\]/, // not the parameter filter[name]
  /%\d(?![\da-f])|%(?:(?![\da-f]{2})[a-z_]{3,100}|category|day|date)%/,
  /\\\d|<[a-z]\w{0,100}>|\(\.[*+]\)/,
  /(?<=\/)\*+(?=$|[/?#])|\*$(?<!\?.{0,200})/,
)
/** Matches texts that are surely placeholders, since no URL is meant to contain them. */
const CERTAIN_PLACEHOLDER = /[$%]\{[^{}\s]{0,100}\}|\$[a-z_]\w*|:splat\b|\\\d|\(\.[*+]\)/i
const IN_HEADERS = anyOf(...VARIABLES, /(?<=\/):[a-z_]\w*(?![\w:])/)
/** Matches placeholders and pieces of regular expressions in a pattern that is a plain path. */
const IN_PATHS = anyOf(
  /(?<=\/):[a-z_]\w*(?![\w:])/,
  /(?<=\/)(?:\[\.{0,3}\w{1,100}\]|\{\w{1,100}\}|<\w{1,100}>|\$[a-z_]\w*)(?=$|[/.])/,
  /[$%]\{[^{}\s]{0,100}\}|\(\.\+\)|\(\\d\+\)|\(\[[^\]]{1,100}\]\+\)|\$$/,
)

function anyOf(...forms: readonly RegExp[]): RegExp {
  return new RegExp(forms.map(({ source }) => source).join('|'), 'i')
}

function escapeAdvice(found: string): string {
  const escaped = `%${found.charCodeAt(0).toString(16).toUpperCase()}`
  return `If it is meant as text, write ${escaped} for its ${found[0]}`
}

function targetMessage(found: string): string {
  return `${found} in the target is not replaced; use $1 to $9 for captures, or $0 for the path. ${escapeAdvice(found)}`
}

export function targetPlaceholderMessage(target: string): string | null {
  const [found] = IN_TARGETS.exec(target) ?? []
  return found === undefined ? null : targetMessage(found)
}

/**
 * Returns an error if a target surely has another tool's placeholder. That is the case if the text
 * matches `CERTAIN_PLACEHOLDER`, or if the pattern has the same placeholder, as in `/blog/:slug` →
 * `/news/:slug`.
 */
export function certainPlaceholderFault(target: string, pattern: string): string | null {
  const [certain] = CERTAIN_PLACEHOLDER.exec(target) ?? []
  if (certain !== undefined) return targetMessage(certain)
  const [found] = IN_TARGETS.exec(target) ?? []
  if (found === undefined || /\$\d/.test(target)) return null
  const hasCounterpart = found.startsWith('*')
    ? pattern.endsWith('*') && target.endsWith('*')
    : pattern.includes(found) || pattern.includes(encodeURI(found))
  return hasCounterpart ? targetMessage(found) : null
}

export function headerPlaceholderMessage({
  headers,
}: Readonly<Record<string, unknown>>): string | null {
  for (const [name, value] of Object.entries(headers ?? {})) {
    // Braces belong to the syntax of Link-Template (RFC 9652).
    const braces = /template/i.test(name) ? null : IN_BRACES.exec(String(value))
    const [found] = IN_HEADERS.exec(String(value)) ?? braces ?? []
    if (found === undefined) continue
    return `${found} in the value of ${name} is not replaced; use $1 to $9 for captures, $0 for the path, or nginx's add_header`
  }
  return null
}

/**
 * Finds a placeholder in a pattern that is not a regular expression.
 * @param pattern the pattern as it was typed. The normalized form would not do, because it turns a
 * deliberate `%3A` into `:`
 */
export function patternPlaceholderMessage(pattern: string): string | null {
  if (/^(?:https?:\/\/)?[^/]*~/i.test(pattern)) return null
  const [found] = IN_PATHS.exec(pattern.split('?', 1)[0] ?? '') ?? []
  if (found === undefined) return null
  return `${found} in the pattern ${pattern.slice(0, 100)} is not a placeholder, and matches only that text; write a /prefix* or a regular expression such as ~^/blog/([^/]+)$. ${escapeAdvice(found)}`
}
