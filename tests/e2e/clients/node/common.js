// The command line and the output of the client programs for Node.js. Commands: see ../python/common.py.

const fs = require('fs')
const readline = require('readline')

function parse(words) {
  const options = {}
  for (let i = 0; i < words.length; i += 2) options[words[i].slice(2)] = words[i + 1]
  return options
}

const [command, ...words] = process.argv.slice(2)
const emit = fields => fs.writeSync(1, JSON.stringify(fields) + '\n')
const text = value => (value === null || value === undefined ? null : value.toString())

// The command "read": calls `readLog` with the options of each line.
async function eachRead(readLog) {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    await readLog(parse([...words, ...line.split(' ')]))
    emit({ event: 'end' })
  }
}

module.exports = { command, options: parse(words), emit, text, eachRead }
