const inner = (item) => item.note;

function plain(item) {
  return item.id;
}

module.exports = { plain, noted: (item) => inner(item) };
