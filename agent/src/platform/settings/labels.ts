/** The form of labels, such as `region=eu`. types/rules/groups.ts says what they are for. */
import { z } from 'zod'

/** Of one gateway, and of one selector. */
const LABELS_MAX = 32
/** For names and values of labels. */
const WORD_CHARS_MAX = 63
const LABEL_WORD = new RegExp(`^[A-Za-z0-9][\\w.-]{0,${WORD_CHARS_MAX - 1}}$`)

const word = z
  .string()
  .regex(LABEL_WORD, 'must be 1 to 63 letters, digits, dots, dashes or underscores')

/** Sorted, so that the same labels are the same rule. */
export const LABELS = z
  .record(word, word)
  .refine(given => Object.keys(given).length > 0, 'give at least one label')
  .refine(given => Object.keys(given).length <= LABELS_MAX, `has more than ${LABELS_MAX} labels`)
  .overwrite(given =>
    Object.fromEntries(Object.entries(given).sort(([a], [b]) => (a < b ? -1 : 1))),
  )

/** @param words each `NAME=VALUE` @throws Error */
export function parseLabels(words: readonly string[]): z.output<typeof LABELS> {
  const labels = new Map<string, string>()
  for (const word of words) {
    const [, name = '', value = ''] = /^([^=]*)=(.*)$/.exec(word) ?? []
    if (!LABEL_WORD.test(name) || !LABEL_WORD.test(value))
      throw new Error(
        `${JSON.stringify(word)} is not a label: write NAME=VALUE, each 1 to 63 letters, digits, dots, dashes or underscores, such as region=eu`,
      )
    if ((labels.get(name) ?? value) !== value) throw new Error(`the label ${name} has two values`)
    labels.set(name, value)
  }
  if (labels.size > LABELS_MAX) throw new Error(`at most ${LABELS_MAX} labels are allowed`)
  return Object.fromEntries(labels)
}
