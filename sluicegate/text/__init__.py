"""Format text for people, and make text from others safe to show in a terminal, a page or a spreadsheet."""
