// The commands that the page shows. Whatever a name or a value contains, a shell takes it as one word.

const DEFAULT_BOOTSTRAP = /^(127\.0\.0\.1|localhost):9092$/

/** The address of this node for clients. @returns {string} */
const ownAddress = () => state.nodes.find(node => node.node === state.node)?.address ?? ''

/** @param {string} text */
function shellWord(text) {
  if (/^[\w.,:=@/+-]+$/.test(text) && text[0] !== '=') return text
  // A backslash stands outside the quotes, too: inside them, fish would take it as an escape.
  if (text.search(HIDDEN_CHARACTERS) < 0 && !/[\t\r]/.test(text)) return `'${text.replace(/['\\]/g, "'\\$&'")}'`
  // Characters that a terminal would hide or act on are written as their bytes, as bash and zsh read them.
  const escaped = [...new TextEncoder().encode(text)].map(byte =>
    (byte < 32 || byte > 126 || "'\\!".includes(String.fromCharCode(byte)) ? `\\x${byte.toString(16).padStart(2, '0')}` : String.fromCharCode(byte)))
  return `$'${escaped.join('')}'`
}

/**
 * A command for this cluster.
 * @param {string} words Such as `topic create`.
 * @param {string | string[]} names Its arguments, such as the name of a topic.
 * @param {Record<string, string | boolean | string[] | undefined>} [options] By their names without `--`. Empty ones are left out.
 */
function commandLine(words, names, options = {}) {
  const address = ownAddress()
  const all = Object.entries({ ...options, bootstrap: !DEFAULT_BOOTSTRAP.test(address) && address })
  const written = all.flatMap(([option, values]) => [values].flat().filter(Boolean).map(value =>
    (typeof value === 'string' ? `--${option}${value[0] === '-' ? '=' : ' '}${shellWord(value)}` : `--${option}`)))
  // A name must not be taken for an option.
  const quoted = [names].flat().map(shellWord)
  const rest = [names].flat().some(name => name[0] === '-') ? [...written, '--', ...quoted] : [...quoted, ...written]
  return ['chronik', words, ...rest].join(' ')
}
