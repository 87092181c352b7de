/** Invalid input by field, in plain words. The page loads this file, so it imports only zod's types. */
import type { z } from 'zod'

/** The problem of a 400 has them as `errors`. */
export interface FieldError {
  /** A path such as `paths.0.to.1`. Empty for the input as a whole. */
  readonly field: string
  readonly message: string
}

/** An error whose causes a form can show at their fields. */
export class BadFields extends Error {
  readonly errors: readonly FieldError[]

  constructor(errors: readonly FieldError[], message = errorText(errors)) {
    super(message)
    this.errors = errors
  }
}

export function badField(field: string, message: string): BadFields {
  return new BadFields([{ field, message }])
}

export function fieldErrorOf({ path, message }: z.core.$ZodIssue): FieldError {
  return { field: path.join('.'), message }
}

/** @param whole the name of the input as a whole */
export function errorText(errors: readonly FieldError[], whole = 'the input'): string {
  return errors.map(({ field, message }) => `${field || whole}: ${message}`).join('; ')
}

/** In the `errors` of a 409: the request names an index that the rule or the site no longer has. */
export const OUTDATED_INDEX: FieldError = { field: 'index', message: 'is out of date' }

/** Options for `safeParse`. They replace zod's own messages, such as "Invalid input"; a schema's messages stay. */
export const IN_PLAIN_WORDS = { error: plainMessage }

const TYPE_NAMES: Readonly<Record<string, string>> = {
  string: 'a text',
  number: 'a number',
  int: 'a whole number',
  boolean: 'true or false',
  array: 'a list',
  object: 'a group of fields',
  record: 'a group of names with values',
}
const FORMAT_NAMES: Readonly<Record<string, string>> = {
  email: 'an e-mail address, such as ops@shop.example',
  url: 'a URL, such as https://shop.example',
  datetime: 'a time as ISO 8601, such as 2030-01-31T12:00:00Z',
}

function plainMessage(issue: z.core.$ZodRawIssue): string {
  switch (issue.code) {
    case 'invalid_type':
      if (issue.input === undefined) return 'is missing'
      return `must be ${TYPE_NAMES[issue.expected] ?? issue.expected}`
    case 'too_big':
      return sizeMessage(issue, issue.inclusive === false ? 'less than' : 'at most', issue.maximum)
    case 'too_small':
      if (issue.minimum === 1 && lengthOf(issue.input) === 0) return 'must not be empty'
      return sizeMessage(issue, issue.inclusive === false ? 'more than' : 'at least', issue.minimum)
    case 'invalid_value':
      return `must be ${alternatives(issue.values.map(String))}`
    case 'invalid_format':
      return issue.format in FORMAT_NAMES
        ? `must be ${FORMAT_NAMES[issue.format]}`
        : 'has the wrong form'
    case 'invalid_union':
      return unionMessage(issue.errors)
    case 'invalid_key':
      return issue.issues[0]?.message ?? 'is not a valid name'
    case 'unrecognized_keys':
      return `has the unknown field ${JSON.stringify(issue.keys[0]?.slice(0, 80))}`
    default:
      return 'is not valid'
  }
}

function sizeMessage(
  { input }: z.core.$ZodRawIssue,
  bound: string,
  limit: number | bigint,
): string {
  const length = lengthOf(input)
  if (length === undefined) return `must be ${bound} ${limit}`
  const unit = typeof input === 'string' ? 'characters' : 'entries'
  return `must have ${bound} ${limit} ${unit}, but has ${length}`
}

function lengthOf(input: unknown): number | undefined {
  return typeof input === 'string' || Array.isArray(input) ? input.length : undefined
}

/** Most unions are a value or a switch, such as a duration or off. */
function unionMessage(branches: readonly (readonly z.core.$ZodIssue[])[]): string {
  const issues = branches.map(([first]) => first).filter(issue => issue !== undefined)
  const switches = issues.map(switchWords).filter(words => words !== null)
  const own = issues.find(issue => switchWords(issue) === null)?.message ?? 'is not valid'
  return [own, ...switches].join(', or ')
}

function switchWords(issue: z.core.$ZodIssue): string | null {
  if (issue.code === 'invalid_type' && issue.expected === 'boolean') return 'on or off'
  return issue.code === 'invalid_value' && issue.values[0] === false ? 'off' : null
}

function alternatives(words: readonly string[]): string {
  return words.length === 1 ? `${words[0]}` : `${words.slice(0, -1).join(', ')} or ${words.at(-1)}`
}
