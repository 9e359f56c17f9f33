# Zensical's configuration for `make docs`. `build_site.py` adds the navigation.
# A browser must load nothing from elsewhere, which rules out web fonts, `repo_url` and Mermaid.
site_name: parti
use_directory_urls: false
extra_css: [site.css]
theme:
  font: false
  features: [navigation.sections, navigation.footer, content.code.copy, search.highlight]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}
markdown_extensions:
  - pymdownx.highlight: {pygments_lang_class: true}
  - pymdownx.superfences
  - sane_lists  # a numbered list may continue after a paragraph
  - toc: {permalink: true, toc_depth: 3}
plugins:
  - search:
      separator: '[\s\-,:!=\[\]()"`/?]+|\.(?!\d)'
