//! Greedy graph colouring.

use super::Graph;

/// The result of one colouring heuristic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Colouring {
    /// Ganeti's name for the heuristic.
    pub name: &'static str,
    /// The vertices of each colour.
    pub groups: Vec<Vec<usize>>,
}

impl Colouring {
    fn from_colours(name: &'static str, colours: &[usize]) -> Self {
        let mut groups = vec![Vec::new(); n_colours(colours)];
        for (vertex, &colour) in colours.iter().enumerate() {
            groups[colour].push(vertex);
        }
        Self { name, groups }
    }
}

/// The number of colours, assuming that they are numbered without gaps.
fn n_colours(colours: &[usize]) -> usize {
    colours.iter().max().map_or(0, |highest| highest + 1)
}

/// Runs the three heuristics of `hroller`: largest degree first, DSATUR, and most coloured
/// neighbours first.
pub(super) fn compute_colourings(graph: &Graph) -> [Colouring; 3] {
    [
        Colouring::from_colours("LF", &colour_by_degree(graph)),
        Colouring::from_colours("Dsatur", &colour_by_saturation(graph, true)),
        Colouring::from_colours("Dcolor", &colour_by_saturation(graph, false)),
    ]
}

/// The lowest colour that no neighbour has.
fn find_free_colour(graph: &Graph, colours: &[Option<usize>], vertex: usize) -> usize {
    let neighbours = &graph.neighbours[vertex];
    let mut is_used = vec![false; neighbours.len() + 1];
    for colour in neighbours.iter().filter_map(|&neighbour| colours[neighbour]) {
        if let Some(is_used) = is_used.get_mut(colour) {
            *is_used = true;
        }
    }
    is_used.iter().position(|is_used| !is_used).unwrap_or(neighbours.len())
}

fn colour_by_degree(graph: &Graph) -> Vec<usize> {
    let mut order: Vec<usize> = (0..graph.len()).collect();
    order.sort_by_key(|&vertex| graph.neighbours[vertex].len());
    let mut colours = vec![None; graph.len()];
    for &vertex in order.iter().rev() {
        colours[vertex] = Some(find_free_colour(graph, &colours, vertex));
    }
    colours.into_iter().flatten().collect()
}

/// Repeatedly colours the vertex with the most distinct colours among its neighbours (with
/// `count_once`) or with the most coloured neighbours. Ties go to the highest degree, then to the
/// last vertex.
fn colour_by_saturation(graph: &Graph, count_once: bool) -> Vec<usize> {
    const SEEN_ONE: u64 = 1 << 32;
    let mut colours = vec![None; graph.len()];
    let mut seen: Vec<Vec<usize>> = vec![Vec::new(); graph.len()];
    // Each step scans all keys, so a key packs both criteria into one number. Zero means coloured.
    let mut keys: Vec<u64> =
        graph.neighbours.iter().map(|neighbours| SEEN_ONE + neighbours.len() as u64).collect();
    while let Some(&highest) = keys.iter().max().filter(|&&key| key > 0)
        && let Some(vertex) = keys.iter().rposition(|&key| key == highest)
    {
        keys[vertex] = 0;
        let colour = find_free_colour(graph, &colours, vertex);
        colours[vertex] = Some(colour);
        for &neighbour in &graph.neighbours[vertex] {
            if keys[neighbour] > 0 && !(count_once && seen[neighbour].contains(&colour)) {
                seen[neighbour].push(colour);
                keys[neighbour] += SEEN_ONE;
            }
        }
    }
    colours.into_iter().flatten().collect()
}
