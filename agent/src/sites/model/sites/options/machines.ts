import { MACHINE_NAME } from '../machines.ts'
import { type OptionGroup, option } from './option.ts'
import { scalar } from './value-types.ts'

export const MACHINES = {
  title: 'State machines',
  options: {
    machine: option({
      scope: 'target',
      target: 'A state machine',
      type: scalar(({ z }) =>
        z
          .string()
          .regex(MACHINE_NAME, 'must be the name of a deployed state machine, such as seats'),
      ),
      flag: '--machine <name>',
      help: 'serve what this deployed state machine lists as public',
      form: { label: 'State machine', placeholder: 'seats', isHalf: true },
      example: 'seats',
    }),
  },
} satisfies OptionGroup
