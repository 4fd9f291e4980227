"""What every page uses: who visits, their language, templates, and what the page reads and writes through."""
