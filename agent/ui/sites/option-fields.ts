/** The form's fields for the table of site options. */
import type { OptionGroup } from '../../src/sites/model/sites/options/option.ts'
import { fitsStreams, isStream } from '../../src/sites/model/sites/options/streams.ts'
import {
  AFTER_FILES,
  isOffUnlessSet,
  TARGETS,
  topNameOf,
  VALUE_FIELDS,
  type ValueField,
  withOwnFields,
} from '../../src/sites/model/sites/options/table.ts'
import type { FieldSpec, Values } from '../forms/fields.ts'

type Level = 'site' | 'path'

const DEFAULT_ON_OFF = [
  [undefined, 'Default'],
  [true, 'On'],
  [false, 'Off'],
] as const

/** @param without what it means to have no target */
export function targetChoice(level: Level, without: string): FieldSpec {
  const targets = fieldsAt(level).flatMap(field =>
    field.option.target === undefined ? [] : [[topNameOf(field), field.option.target] as const],
  )
  const all = [...targets, ['registered', 'Backends that register themselves'] as const]
  const afterFiles = all
    .filter(([name]) => AFTER_FILES.includes(fieldOf(name)))
    .map(
      ([name, label]) => [`${name}+directory`, `A directory, then ${label.toLowerCase()}`] as const,
    )
  return {
    path: 'target',
    label: 'Requests go to',
    input: 'choice',
    options: [...all, ...afterFiles, ['none', without]],
    isLocal: true,
    isHalf: true,
  }
}

/** Those that are not folded away. */
export function mainFields(level: Level): FieldSpec[] {
  return fieldsAt(level).filter(isMain).map(fieldSpecOf)
}

export function groupFields(group: OptionGroup, level: Level): FieldSpec[] {
  return fieldsAt(level)
    .filter(field => field.group === group && !isMain(field))
    .map(fieldSpecOf)
}

function fieldsAt(level: Level): ValueField[] {
  const other = level === 'site' ? 'path' : 'site'
  return VALUE_FIELDS.filter(({ top }) => top.scope !== other)
}

function isMain({ option }: ValueField): boolean {
  return option.target !== undefined || option.form.isMain === true
}

function fieldSpecOf(field: ValueField): FieldSpec {
  const { path, option, parents } = field
  const conditions = [option.form.when, ...parents.map(({ when }) => when)]
  return {
    path,
    ...inputOf(field),
    isRequired: option.target !== undefined,
    ...option.form,
    when: values =>
      (fitsStreams(path) || !isStream(values)) &&
      fitsTarget(field, values) &&
      conditions.every(when => when?.(values) ?? true),
  }
}

function inputOf(field: ValueField): Pick<FieldSpec, 'input' | 'options'> {
  const { kind, input, values } = field.option.type
  if (kind === 'switch' && !isOffUnlessSet(field))
    return { input: 'choice', options: DEFAULT_ON_OFF }
  if (values === undefined) return { input }
  const named = values.map(value => [value, String(value)] as const)
  return { input, options: [[undefined, 'Default'], ...named] }
}

function fitsTarget(field: ValueField, values: Values): boolean {
  const { target } = values
  const chosen = String(target).split('+')
  const { scope, targets } = field.top
  if (TARGETS.includes(topNameOf(field))) return chosen.includes(topNameOf(field))
  if (scope !== 'target' || targets === undefined) return true
  return chosen
    .flatMap(name => withOwnFields(fieldOf(name), values))
    .some(name => targets.includes(name))
}

/** @param choice of a target */
function fieldOf(choice: string): string {
  return choice === 'registered' ? 'to' : choice
}
