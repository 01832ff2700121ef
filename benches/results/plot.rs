//! Draws a cost against the size of the cluster, as SVG.

use anyhow::Context as _;
use plotters::prelude::*;

use super::record::Point;

const SIZE_PX: (u32, u32) = (440, 300);
const OUR_COLOR: RGBColor = RGBColor(0, 90, 170);
const PEER_COLOR: RGBColor = RGBColor(200, 110, 0);

struct Line<'a> {
    name: &'a str,
    color: RGBColor,
    coordinates: Vec<(f64, f64)>,
}

/// Draws the points of one series, and those of its peer.
///
/// Both axes are linear and start at zero, so that a constant cost looks flat.
pub(super) fn draw_series(points: &[&Point]) -> anyhow::Result<String> {
    let first = points.first().context("a series has no points")?;
    let ours = points.iter().map(|point| (point.count as f64, point.ours));
    let mut lines = vec![Line { name: "Gantry", color: OUR_COLOR, coordinates: ours.collect() }];
    if let Some((name, _)) = &first.peer {
        let theirs = points
            .iter()
            .filter_map(|point| point.peer.as_ref().map(|peer| (point.count as f64, peer.1)));
        lines.push(Line { name, color: PEER_COLOR, coordinates: theirs.collect() });
    }
    let mut svg = String::new();
    draw_lines(&mut svg, first, &lines)?;
    Ok(svg)
}

/// Draws the chart. Its texts are taken from the point `first`.
fn draw_lines(svg: &mut String, first: &Point, lines: &[Line<'_>]) -> anyhow::Result<()> {
    let coordinates = || lines.iter().flat_map(|line| &line.coordinates);
    let x_end = find_axis_end(coordinates().map(|coordinate| coordinate.0));
    let y_end = find_axis_end(coordinates().map(|coordinate| coordinate.1));

    let area = SVGBackend::with_string(svg, SIZE_PX).into_drawing_area();
    area.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&area)
        .caption(&first.series, ("sans-serif", 18))
        .margin(12)
        .x_label_area_size(40)
        .y_label_area_size(60)
        .build_cartesian_2d(0.0..x_end, 0.0..y_end)?;
    chart
        .configure_mesh()
        .light_line_style(TRANSPARENT)
        .x_labels(6)
        .y_labels(6)
        .x_label_formatter(&|count| format!("{count:.0}"))
        .x_desc(first.objects.as_str())
        .y_desc(first.unit.as_str())
        .draw()?;
    for line in lines {
        let color = line.color;
        chart
            .draw_series(LineSeries::new(line.coordinates.clone(), color.filled()).point_size(3))?
            .label(line.name)
            .legend(move |(x, y)| PathElement::new(vec![(x, y), (x + 20, y)], color));
    }
    if lines.len() > 1 {
        chart.configure_series_labels().position(SeriesLabelPosition::UpperLeft).draw()?;
    }
    area.present()?;
    Ok(())
}

/// Returns a little more than the largest value. An axis must not be empty.
fn find_axis_end(values: impl Iterator<Item = f64>) -> f64 {
    let largest = values.fold(0.0, f64::max);
    if largest > 0.0 { 1.1 * largest } else { 1.0 }
}
