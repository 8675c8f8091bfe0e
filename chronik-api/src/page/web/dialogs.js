// Dialogs. One is open at a time. It is drawn with each update of the page, and keeps what the user has entered.

/** The fields of a form by their names. A checkbox without a tick is missing. @typedef {Record<string, string>} Values */

/**
 * @typedef {object} FormDialog
 * @property {Content} title
 * @property {string} action The words on the main button.
 * @property {(values: Values) => Content} fields The values are empty at the first call.
 * @property {(values: Values) => string} command What does the same in a terminal.
 * @property {string} [commandTitle] If the command does more than that.
 * @property {string} [destroys] The name of what the action destroys. The user must type it.
 * @property {(values: Values, signal: AbortSignal) => Promise<string>} run Returns what it has done. If it fails, the dialog
 *   stays open, and shows the message. The signal says that the dialog was closed.
 */

const dialogBox = /** @type {HTMLDialogElement} */ (document.getElementById('dialog'))
/** @type {{ draw: () => Content, closing: AbortController } | null} */
let dialog = null

/** @param {() => Content} draw It has an element with the id `dialog-title`. */
function openDialog(draw) {
  closeDialog()
  dialog = { draw, closing: new AbortController() }
  drawDialog()
  dialogBox.showModal()
}

function drawDialog() {
  if (dialog) show(dialogBox, dialog.draw())
}

function closeDialog() {
  dialog?.closing.abort()
  dialog = null
  dialogBox.close()
  dialogBox.replaceChildren()
}
// Escape closes it. The event comes later, when another dialog may be open.
dialogBox.addEventListener('close', () => dialogBox.open || closeDialog())

/** @type {(label: Content, control: Element, note?: string) => Element} */
const field = (label, control, note) =>
  el('div', { class: 'field' }, el('label', null, el('span', null, label), control), note && el('p', { class: 'note' }, withCode(note)))

/** @type {(name: string, attributes?: Attributes) => Element} */
const input = (name, attributes) => el('input', { name, autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', ...attributes })

/** @type {(name: string, options: string[][], chosen?: string) => Element} An option is its value and its text. */
const select = (name, options, chosen) =>
  el('select', { name }, options.map(([value, text]) => el('option', { value, selected: value === chosen }, text)))

/** @type {(label: string, name: string, note: string) => Element} */
const checkField = (label, name, note) => el('div', { class: 'field' },
  el('label', { class: 'check' }, el('input', { name, type: 'checkbox' }), label), el('p', { class: 'note' }, withCode(note)))

/** @param {FormDialog} form */
function openForm(form) {
  /** @type {Values} */
  let values = {}
  let isBusy = false
  let failure = ''
  const isConfirmed = () => form.destroys === undefined || values.typed_name === form.destroys
  const read = () => {
    values = /** @type {Values} */ (Object.fromEntries(new FormData(dialogBox.querySelector('form'))))
    drawDialog()
  }
  const submit = async event => {
    event.preventDefault()
    if (isBusy || !isConfirmed()) return
    const { signal } = dialog.closing
    isBusy = true
    failure = ''
    read()
    try {
      notify(await form.run(values, signal))
      if (!signal.aborted) closeDialog()
    } catch (error) {
      failure = error.message
      if (signal.aborted) notify(failure)
    }
    isBusy = false
    drawDialog()
    dialogBox.querySelector('[role=alert]')?.scrollIntoView({ block: 'center' })
  }
  openDialog(() => el('form', { onsubmit: submit, oninput: read },
    el('h2', { id: 'dialog-title' }, form.title),
    form.fields(values),
    form.destroys !== undefined && field(['Type ', el('code', null, untrusted(form.destroys)), ' to confirm'], input('typed_name')),
    el('div', { 'data-key': 'command' }, el('h3', null, form.commandTitle ?? 'The same in a terminal'), command(form.command(values))),
    failure && el('p', { class: 'problem bad', role: 'alert', 'data-key': 'failure' }, el('bdi', null, withCode(sentence(failure)))),
    el('div', { class: 'row buttons', 'data-key': 'buttons' },
      button(isBusy ? 'Close' : 'Cancel', closeDialog),
      el('button', { class: `main${form.destroys === undefined ? '' : ' destroys'}`, disabled: !isConfirmed() }, isBusy ? 'Working …' : form.action))))
  read()
  dialogBox.querySelector(/** @type {'input'} */ ('input, select, textarea'))?.focus()
}
