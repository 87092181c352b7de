/**
 * How an option of a site is declared; "Add a site option" in contributing.md has the steps. The page loads this folder, so no
 * file in it may import zod or Node, except for types.
 */
import type { Release } from '../../../../lib/pure/releases.ts'
import type { FormInput, ValueType } from './value-types.ts'

/**
 * - `site`: only the whole site has it.
 * - `path`: only a path has it.
 * - `target`: it belongs to where requests go. A path without a target of its own has the site's.
 * - `inherited`: a path has the value of the path or site around it, unless it has its own.
 */
export type Scope = 'site' | 'path' | 'target' | 'inherited'

/** The fields of a site or of a path. They have no types here, because their types are derived from the options. */
export type Fields = Readonly<Record<string, unknown>>

/** As commander takes it, such as `--body-size <size>`, with its help. */
export type Flag = readonly [usage: string, help: string]

export interface FormField {
  readonly label: string
  readonly hint?: string
  readonly placeholder?: string
  /** Default: that of the value's type. */
  readonly input?: FormInput
  /** Of a choice; the first is shown while there is no value. Default: the values of the type. */
  readonly options?: readonly (readonly [value: unknown, label: string])[]
  readonly isHalf?: boolean
  readonly isRequired?: boolean
  /** It stands beside the target, and not in the folded section of its group. */
  readonly isMain?: boolean
  /** False: it is neither shown nor sent. `targets` needs no condition here. */
  readonly when?: (values: Fields) => boolean
  /** for the input `rows` */
  readonly row?: {
    readonly noun: string
    readonly sections: readonly { readonly fields: readonly (FormField & { path: string })[] }[]
  }
}

interface Common<Value> {
  /** For a field that the previous release lacks: the release that adds it. The leader refuses the field until the cluster has that release's feature level. */
  readonly since?: Release
  /** For the JSON Schema, OpenAPI and the client's types. Default: the help. */
  readonly description?: string
  /** For the scopes `target` and `path`: it has a use only beside one of these targets (or `php`), and `site set` drops it with them. */
  readonly targets?: readonly string[]
  /** Further fields that its example needs. The tests add the first of `targets` and required siblings by themselves. */
  readonly exampleWith?: Fields
  /** Flags that are no plain assignment. `cli/edit.ts` or `cli/options.ts` in `sites/site` handles each. */
  readonly otherFlags?: readonly Flag[]
  /** For an inherited option that a path adds to. Default: the nearest value wins. @param values the outermost first */
  merge?(values: readonly Value[]): Value
  /** A mistake that the schema cannot see. @param location the site or the path that has the value */
  fault?(value: Value, location: Fields): string | false
  /**
   * What in this value only an administrator may set, such as `the directory /srv`. Others may keep a value with the same text,
   * so the text must tell values apart. @param digest shortens a long value
   */
  admin?(value: Value, digest: (text: string) => string): string | false | readonly string[]
}

export interface ValueDeclaration<Value> extends Common<Value> {
  readonly type: ValueType<Value>
  /** As commander takes it: `--body-size <size>`, `--allow <network...>` for a list or a map, `--strip [on|off]`. Null: it has none. */
  readonly flag: string | null
  readonly help: string
  /** What holds without it, for help and reference. The renderer applies it; it is never stored. */
  readonly default?: string
  /** The help of `--no-NAME`, which is `--NAME off`. A switch has that flag anyway. */
  readonly negation?: string
  /** Words after the flag that remove the field. */
  readonly unsetBy?: readonly string[]
  /** It is a target: requests go to exactly one. This is its label in the form's choice. */
  readonly target?: string
  readonly form: FormField
  /** Not the default. The tests send it through flag, file, form and renderer. */
  readonly example: NoInfer<Value>
  /** The fields that `site set` drops when the flag gives this value. */
  clears?(value: Value): readonly string[]
}

export interface ObjectDeclaration<Own extends Options> extends Common<Fields> {
  readonly fields: Own
  /** False: the form neither shows nor sends its fields. */
  readonly when?: (values: Fields) => boolean
}

/** The types of `Site` and `SiteSpec` are computed from these. */
export interface Marks<Own, IsStored, IsRequired> {
  /** Required, except for the fields of an object. */
  readonly scope: Own
  /** False: only a spec has it, and `planSite` turns it into something else, such as a pool. */
  readonly isStored: IsStored
  /** The object around it is invalid without it. */
  readonly isRequired: IsRequired
}

type AnyMarks = Marks<Scope | undefined, boolean, boolean>

export interface ValueOption extends ValueDeclaration<unknown>, AnyMarks {}
export interface ObjectOption extends ObjectDeclaration<Options>, AnyMarks {}
export type Option = ValueOption | ObjectOption
export interface Options {
  readonly [name: string]: Option
}

/** One that stands directly in a site or in a path. */
export type TopOption = Option & { readonly scope: Scope }

export interface OptionGroup {
  /** of its section in the form and in the reference */
  readonly title: string
  /** in `site set --help`. Default: the title. */
  readonly heading?: string
  readonly options: Readonly<Record<string, TopOption>>
}

const DEFAULT_MARKS: AnyMarks = { scope: undefined, isStored: true, isRequired: false }

export function option<
  Value,
  Own extends Scope | undefined = undefined,
  IsStored extends boolean = true,
  IsRequired extends boolean = false,
>(
  declaration: ValueDeclaration<Value> & Partial<Marks<Own, IsStored, IsRequired>>,
): NoInfer<ValueDeclaration<Value> & Marks<Own, IsStored, IsRequired>> {
  return { ...(DEFAULT_MARKS as Marks<Own, IsStored, IsRequired>), ...declaration }
}

/** An option with fields, each of which is an option without a scope. A path inherits it as a whole, except for `access`. */
export function objectOption<Inner extends Options, Own extends Scope | undefined = undefined>(
  declaration: ObjectDeclaration<Inner> & { readonly scope?: Own },
): NoInfer<ObjectDeclaration<Inner> & Marks<Own, true, false>> {
  return { ...(DEFAULT_MARKS as Marks<Own, true, false>), ...declaration }
}

/** @param path with dots */
export function valueAt(object: object, path: string): unknown {
  return path
    .split('.')
    .reduce<unknown>((value, name) => (value as Fields | undefined)?.[name], object)
}
