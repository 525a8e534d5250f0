// Shows the rates, errors and latencies in `commands.json`, by command and by user.

import { $, BAR, head, showTable, write } from './elements.js'
import { fineLatency, percent, rate } from './format.js'

// A single call in a minute must not look like none.
const someRate = (value) => (value > 0 && value < 0.05 ? '< 0.1' : rate(value))
const percentile = (name, field) => ({
  name,
  kind: 'number',
  cell: ({ [field]: seconds }) => (seconds === null ? [null, 'dim'] : [fineLatency(seconds)]),
})
const FIGURES = [
  { name: 'Calls/s', kind: 'number', cell: (row) => [someRate(row.callsPerSecond)] },
  BAR,
  {
    name: 'Errors/s',
    kind: 'number',
    hint: ({ errorsPerSecond, callsPerSecond }) => `${percent(Math.min(1, errorsPerSecond / callsPerSecond || 0))} of the calls`,
    cell: ({ errorsPerSecond }) => [someRate(errorsPerSecond), errorsPerSecond ? 'warn' : 'dim'],
  },
  percentile('Median', 'p50Seconds'),
  percentile('p99', 'p99Seconds'),
]
const COMMANDS = [{ name: 'Command', cell: ({ name }) => [name.toUpperCase()] }, ...FIGURES]
const USERS = [{ name: 'User', kind: 'name', hint: ({ name }) => name, cell: ({ name }) => (name ? [name] : ['(not logged in)', 'dim']) }, ...FIGURES]

function showFigures(id, columns, rows) {
  const all = rows.reduce((sum, row) => sum + row.callsPerSecond, 0) || 1
  showTable(id, columns, rows.map((row) => ({ ...row, share: row.callsPerSecond / all })), ({ name }) => name)
  write($(`${id}-note`), rows.length ? 'In the last minute' : 'No command in the last minute')
}

export function showCommands({ commands, users }) {
  showFigures('commands', COMMANDS, commands)
  showFigures('users', USERS, users)
}

head('commands', COMMANDS)
head('users', USERS)
