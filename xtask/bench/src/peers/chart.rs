//! Line charts as SVG. The vertical axis is linear and starts at zero, and each point has its figure as a
//! label.

use crate::measure::text::{figure, integer};

const PANEL_WIDTH: f64 = 380.0;
/// Space beside the first and the last point.
const MARGIN: f64 = 50.0;
/// Vertical positions of the greatest figure, and of zero.
const TOP: f64 = 85.0;
const BOTTOM: f64 = 210.0;

pub(crate) struct Panel<'a> {
    pub(crate) title: &'a str,
    /// Name of the horizontal axis.
    pub(crate) quantity: &'a str,
    /// Whether the horizontal axis is logarithmic. Logarithmic growth is then a straight line.
    pub(crate) logarithmic: bool,
    /// At least two points, by ascending size.
    pub(crate) points: Vec<(usize, f64)>,
}

/// Draws two panels side by side.
pub(crate) fn svg(title: &str, [left, right]: &[Panel<'_>; 2]) -> String {
    let width = 2.0 * PANEL_WIDTH;
    let title = label(PANEL_WIDTH, 22.0, title);
    let panels = left.draw(0.0, "#b45309") + &right.draw(PANEL_WIDTH, "#1d4ed8");
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='260' viewBox='0 0 {width} 260' \
         font-family='sans-serif' font-size='12' text-anchor='middle'>\n\
         <rect width='100%' height='100%' fill='white'/>\n<g font-weight='bold'>{title}</g>\n{panels}</svg>\n"
    )
}

fn label(x: f64, y: f64, text: &str) -> String {
    format!("<text x='{x:.0}' y='{y:.0}'>{text}</text>\n")
}

impl Panel<'_> {
    fn draw(&self, left: f64, colour: &str) -> String {
        let scale = |size: usize| if self.logarithmic { (size as f64).ln() } else { size as f64 };
        let first = scale(self.points[0].0);
        let last = scale(self.points[self.points.len() - 1].0);
        let most = self.points.iter().map(|(_, value)| *value).fold(f64::MIN_POSITIVE, f64::max);
        let start = left + MARGIN;
        let middle = left + PANEL_WIDTH / 2.0;
        let width = PANEL_WIDTH - 2.0 * MARGIN;
        let axis = format!("{}{}", self.quantity, if self.logarithmic { " (logarithmic)" } else { "" });
        let mut shapes = label(middle, 52.0, self.title) + &label(middle, BOTTOM + 38.0, &axis);
        shapes += &label(start - 28.0, BOTTOM + 4.0, "0");
        let mut line = String::new();
        for &(size, value) in &self.points {
            let x = start + width * (scale(size) - first) / (last - first);
            let y = BOTTOM - (BOTTOM - TOP) * value / most;
            line += &format!("{x:.0},{y:.0} ");
            shapes += &format!("<circle cx='{x:.0}' cy='{y:.0}' r='3' fill='{colour}'/>\n");
            shapes += &(label(x, y - 10.0, &figure(value)) + &label(x, BOTTOM + 18.0, &integer(size)));
        }
        format!(
            "<path d='M{} {BOTTOM}h{}' stroke='gray'/>\n\
             <polyline points='{line}' fill='none' stroke='{colour}' stroke-width='2' opacity='0.5'/>\n{shapes}",
            start - 20.0,
            width + 40.0
        )
    }
}
