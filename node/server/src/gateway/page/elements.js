// Updates elements in place, and only where they differ, so that focus and selection survive an update.
// Keys, labels and reasons come from users, so no function here interprets a string as markup.

export const $ = (id) => document.getElementById(id)

export function write(element, text) {
  if (element.textContent !== String(text)) element.textContent = text
}

// Returns the child of `parent` at a position, and creates it if it is missing.
export function child(parent, at, tag) {
  return parent.children[at] ?? parent.appendChild(document.createElement(tag))
}

// Gives `parent` one `tag` element for each item. An item keeps its element as long as its key stays the same.
export function sync(parent, tag, items, keyOf, fill) {
  const { anchorNode } = getSelection()
  const old = new Map([...parent.children].map((element) => [element.key, element]))
  const wanted = items.map((item, at) => {
    const key = keyOf(item, at)
    const element = old.get(key) ?? Object.assign(document.createElement(tag), { key })
    old.delete(key)
    fill(element, item, at)
    return element
  })
  old.forEach((element) => element.remove())
  // Moving an element clears a selection inside it, so the other elements move around the selected one.
  const held = wanted.find((element) => element.contains(anchorNode))
  let next = parent.firstChild
  for (const element of wanted) {
    if (element === next || element === held) next = element.nextSibling
    else parent.insertBefore(element, next)
  }
}

// Writes a text of the node, and shows its parts between backticks as commands.
export function writeWithCommands(element, text) {
  sync(element, 'span', text.split('`'), place, (part, words, at) => {
    part.className = at % 2 ? 'command' : ''
    write(part, words)
  })
}

// The `keyOf` function for items that are identified by their position.
export const place = (_, at) => at

// Fills a table row. A column is { name, kind, cell, hint }, and `cell` returns [text, tone, second line].
// In place of the text, it may return a list of [word, tone] pairs. A column with `share` draws that fraction as a bar.
// A column with `action` has buttons: `action` returns the handler for an item, or null if it has none.
export function fillRow(row, columns, item) {
  columns.forEach((column, at) => {
    const [text, tone = '', more = ''] = column.cell(item)
    const cell = child(row, at, 'td')
    cell.className = `${column.kind ?? ''} ${tone}`
    if (Array.isArray(text)) writeWords(child(cell, 0, 'span'), text)
    else write(child(cell, 0, column.action ? 'button' : 'span'), text ?? '–')
    write(child(cell, 1, 'small'), more)
    if (column.hint) cell.title = column.hint(item)
    if (column.share) cell.style.setProperty('--share', `${100 * column.share(item)}%`)
    if (column.action) {
      cell.firstChild.onclick = column.action(item)
      cell.firstChild.disabled = !cell.firstChild.onclick
    }
  })
}

// A column without text, which draws the `share` of each item as a bar.
export const BAR = { name: '', kind: 'share', share: (item) => item.share, cell: () => [''] }

// Fills the body of a table, and hides the table while it has no rows.
export function showTable(id, columns, items, keyOf) {
  $(id).parentNode.hidden = !items.length
  sync($(id).tBodies[0], 'tr', items, keyOf, (row, item) => fillRow(row, columns, item))
}

function writeWords(parent, words) {
  const spaced = words.flatMap((word, at) => (at ? [[' ', ''], word] : [word]))
  sync(parent, 'span', spaced, place, (element, [word, tone]) => {
    element.className = tone
    write(element, word)
  })
}

// Creates the header of a table. A click on a column that has a `sort` function calls `sortBy` with that column.
export function head(table, columns, sortBy) {
  sync($(table).tHead.rows[0], 'th', columns, place, (cell, column) => {
    cell.className = column.kind ?? ''
    write(column.sort ? child(cell, 0, 'button') : cell, column.name)
    if (column.sort) cell.onclick = () => sortBy(column)
  })
}
