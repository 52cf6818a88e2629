//! Finds the repository's files and parses its Markdown pages, for the documentation tests.

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};
use std::fs;
use std::mem::take;
use std::path::{Path, PathBuf};

/// The parts of a Markdown page that tests check.
#[derive(Debug, Default)]
pub struct Page {
    /// Fenced and indented code blocks.
    pub blocks: Vec<CodeBlock>,
    /// Inline code.
    pub spans: Vec<String>,
    /// The destinations of links and images.
    pub links: Vec<String>,
    /// The anchor that GitHub generates for each heading.
    pub anchors: Vec<String>,
    /// Each table as rows of cell texts, starting with the header row.
    pub tables: Vec<Vec<Vec<String>>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CodeBlock {
    /// The text after the opening fence, such as `properties broker`.
    pub info: String,
    pub text: String,
    pub line: usize,
}

impl Page {
    pub fn read(path: &Path) -> Page {
        let text = fs::read_to_string(path).unwrap_or_else(|e| panic!("failed to read {}: {e}", path.display()));
        Page::parse(&text)
    }

    pub fn parse(source: &str) -> Page {
        let mut page = Page::default();
        // Headings, cells and code blocks do not nest, so they can share one buffer.
        let (mut text, mut info) = (String::new(), String::new());
        let (mut row, mut table) = (Vec::new(), Vec::new());
        for (event, range) in Parser::new_ext(source, Options::ENABLE_TABLES).into_offset_iter() {
            match event {
                Event::Start(Tag::Heading { .. } | Tag::TableCell) => text.clear(),
                Event::Start(Tag::CodeBlock(kind)) => {
                    text.clear();
                    if let CodeBlockKind::Fenced(fence) = kind {
                        info = fence.to_string();
                    }
                }
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.to_string());
                }
                Event::Text(part) => text.push_str(&part),
                Event::Code(code) => {
                    text.push_str(&code);
                    page.spans.push(code.to_string());
                }
                Event::End(TagEnd::Heading(_)) => page.add_anchor(&text),
                Event::End(TagEnd::CodeBlock) => page.blocks.push(CodeBlock {
                    info: take(&mut info),
                    text: take(&mut text),
                    line: source[..range.start].matches('\n').count() + 1,
                }),
                Event::End(TagEnd::TableCell) => row.push(take(&mut text)),
                Event::End(TagEnd::TableHead | TagEnd::TableRow) => table.push(take(&mut row)),
                Event::End(TagEnd::Table) => page.tables.push(take(&mut table)),
                _ => {}
            }
        }
        page
    }

    /// All inline code and code blocks, separated by line breaks.
    pub fn code(&self) -> String {
        let blocks = self.blocks.iter().map(|block| &block.text);
        let parts: Vec<&str> = self.spans.iter().chain(blocks).map(String::as_str).collect();
        parts.join("\n")
    }

    fn add_anchor(&mut self, heading: &str) {
        let base: String = heading
            .to_lowercase()
            .replace(' ', "-")
            .chars()
            .filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_'))
            .collect();
        // GitHub numbers repeated headings.
        let (mut anchor, mut repeats) = (base.clone(), 0);
        while self.anchors.contains(&anchor) {
            repeats += 1;
            anchor = format!("{base}-{repeats}");
        }
        self.anchors.push(anchor);
    }
}

/// The files under `root` with one of these extensions, excluding hidden and build directories.
pub fn source_files(root: &Path, extensions: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut pending = vec![root.to_path_buf()];
    while let Some(dir) = pending.pop() {
        let entries = fs::read_dir(&dir).unwrap_or_else(|e| panic!("failed to read {}: {e}", dir.display()));
        for entry in entries.flatten() {
            let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
            if path.is_dir() {
                if !name.starts_with('.') && !name.starts_with("target") {
                    pending.push(path);
                }
            } else if path
                .extension()
                .is_some_and(|e| extensions.iter().any(|wanted| e == *wanted))
            {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

#[cfg(test)]
mod unit {
    use super::Page;

    #[test]
    fn anchors_follow_the_rules_of_github() {
        let page = Page::parse("# Power failure with `ASYNC_FLUSH`\n## 0.1.0, build\n## 安装\n## Fixed\n## Fixed\n");
        assert_eq!(
            page.anchors,
            [
                "power-failure-with-async_flush",
                "010-build",
                "安装",
                "fixed",
                "fixed-1"
            ]
        );
    }

    #[test]
    fn code_blocks_contain_no_links_or_headings() {
        let page = Page::parse("[a](b.md#c)\n\n```properties broker\n# [d](e.md)\n```\n");
        assert_eq!(page.links, ["b.md#c"]);
        assert!(page.anchors.is_empty());
        assert_eq!(
            (page.blocks[0].info.as_str(), page.blocks[0].line),
            ("properties broker", 3)
        );
    }
}
