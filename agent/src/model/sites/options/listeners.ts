/** How visitors reach a site, besides by its names on the ports of all sites. */
import { type OptionGroup, option } from './option.ts'
import { integer, list, SWITCH } from './value-types.ts'

const PORTS_MAX = 8
const NO_PORT = 'must be a port from 1 to 65535'

export const LISTENERS = {
  title: 'Ports and clients',
  heading: 'Ports and clients, for the whole site',
  options: {
    ports: option({
      scope: 'site',
      since: '1.3',
      type: list(
        integer(({ z }) => z.int(NO_PORT).min(1, NO_PORT).max(65_535, NO_PORT)),
        { max: PORTS_MAX },
      ),
      flag: '--port <number...>',
      help: 'further ports; with TLS unless the site has none',
      fault: ports => new Set(ports).size < ports.length && 'a port is named twice',
      admin: ports => ports.map(port => `the port ${port}`),
      form: { label: 'Further ports', placeholder: '8448', hint: 'With TLS, if the site has it.' },
      example: [8448, 8449],
    }),
    catchAll: option({
      scope: 'site',
      since: '1.3',
      type: SWITCH,
      flag: '--catch-all [on|off]',
      help: 'also serve the names that no site and no server of yours has',
      admin: isOn => isOn && 'the unknown names',
      form: { label: 'Also serve the names that no other site has' },
      example: true,
    }),
  },
} satisfies OptionGroup
