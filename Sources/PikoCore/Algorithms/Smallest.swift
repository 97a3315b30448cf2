// SPDX-License-Identifier: MIT
// The first elements of a long sequence in some order, without sorting all of it. Pure.

extension Sequence {
    /// The same as `sorted(by:).prefix(count)`. It sorts small batches only, so it takes about one pass.
    @inlinable public func smallest(_ count: Int, by precedes: (Element, Element) -> Bool) -> [Element] {
        guard count > 0 else { return [] }

        var first: [Element] = []
        var bound: Element?
        for element in self where bound.map({ precedes(element, $0) }) ?? true {
            first.append(element)
            guard first.count == 2 * count else { continue }
            first.sort(by: precedes)
            first.removeLast(count)
            bound = first.last
        }

        return Array(first.sorted(by: precedes).prefix(count))
    }
}
