# The settings of the manual's site. build.py adds the pages and the navigation.
site_name: Writ
strict: true
use_directory_urls: false # links must work without a web server
theme:
  name: material
  custom_dir: theme
  font: false # nothing is loaded from the network
  palette: {primary: blue grey, accent: indigo}
  features: [navigation.tabs, navigation.sections, search.highlight]
extra: {generator: false}
extra_css: [manual.css]
extra_javascript: [tabs.js]
plugins:
  - search: {separator: '[\s\-.,:;()\[\]{}"=/]+'}
markdown_extensions:
  - sane_lists
  - pymdownx.highlight
  - pymdownx.superfences
  - pymdownx.tabbed: {alternate_style: true}
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}} # the anchors of GitHub
