//! The measurements of one guest or node for an hour, a day and a week, in at most 576 points. Pure.

use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use waifud_api::usage::{UsageHistory, UsageSample, UsageSpan};
use waifud_model::{size::ByteSize, time::Timestamp};

/// For each [`UsageSpan`], the milliseconds of one point, and the number of points.
const SPANS: [(u64, u64); 3] = [(30_000, 120), (300_000, 288), (3_600_000, 168)];

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Series([VecDeque<Point>; 3]);

/// The time of the last measurement of an interval, and for each field the number of its values and their average.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Point(u64, [u8; 6], [f32; 6]);

impl Series {
    pub(super) fn add(&mut self, sample: UsageSample) {
        let UsageSample { at, cpu, memory, disk_read, disk_write, net_in, net_out } = sample;
        let values = [cpu.map(u64::from), memory.map(ByteSize::as_bytes), disk_read, disk_write, net_in, net_out];
        let at = at.0.0;
        for (points, (length, most)) in self.0.iter_mut().zip(SPANS) {
            // The clock may have gone back.
            while points.pop_back_if(|last| last.0 / length > at / length).is_some() {}
            let open = points.pop_back_if(|last| last.0 / length == at / length);
            let Point(_, mut counts, mut means) = open.unwrap_or(Point(at, [0; 6], [0.0; 6]));
            for (field, value) in values.into_iter().enumerate().filter_map(|(field, value)| Some((field, value?))) {
                counts[field] = counts[field].saturating_add(1);
                means[field] += (value as f32 - means[field]) / f32::from(counts[field]);
            }
            if points.len() as u64 >= most {
                points.pop_front();
            }
            points.push_back(Point(at, counts, means));
        }
    }

    /// Drops the points that are too old. False if none is left.
    pub(super) fn keep_recent(&mut self, Timestamp(now): Timestamp) -> bool {
        for (points, (length, most)) in self.0.iter_mut().zip(SPANS) {
            while points.pop_front_if(|first| first.0 + length * most <= now).is_some() {}
        }
        self.0.iter().any(|points| !points.is_empty())
    }

    pub(super) fn of(&self, span: UsageSpan) -> UsageHistory {
        let sample = |&Point(at, counts, means): &Point| {
            let [cpu, memory, disk_read, disk_write, net_in, net_out] =
                std::array::from_fn(|field| (counts[field] > 0).then(|| means[field].round() as u64));
            let cpu = cpu.map(|percent| percent as u8);
            let memory = memory.map(ByteSize::bytes);
            UsageSample { at: Timestamp(at).into(), cpu, memory, disk_read, disk_write, net_in, net_out }
        };
        let samples = self.0[span as usize].iter().map(sample).collect();
        UsageHistory { interval_seconds: SPANS[span as usize].0 / 1000, samples }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(round: u64) -> UsageSample {
        let at = Timestamp(round * 30_000).into();
        let cpu = Some(if round.is_multiple_of(2) { 10 } else { 30 });
        UsageSample { at, cpu, memory: None, disk_read: None, disk_write: None, net_in: None, net_out: Some(7) }
    }

    #[test]
    fn ten_weeks_take_no_more_room_than_one() {
        let mut series = Series::default();
        (0..10 * 7 * 2880).for_each(|round| series.add(sample(round)));
        let [hour, day, week] = [UsageSpan::Hour, UsageSpan::Day, UsageSpan::Week].map(|span| series.of(span).samples);
        assert_eq!([hour.len(), day.len(), week.len()], [120, 288, 168]);
        assert_eq!([hour[0].cpu, day[0].cpu, week[0].cpu], [Some(10), Some(20), Some(20)]);
        assert_eq!((week[0].memory, week[0].net_out), (None, Some(7)));
        let days = |count: u64| Timestamp(count * 86_400_000);
        assert!(series.keep_recent(days(72)) && series.of(UsageSpan::Day).samples.is_empty());
        assert!(!series.keep_recent(days(77)));
    }

    #[test]
    fn points_stay_in_order_when_the_clock_goes_back() {
        let mut series = Series::default();
        [5, 6, 9000, 7].into_iter().for_each(|round| series.add(sample(round)));
        assert_eq!(series.of(UsageSpan::Hour).samples, [5, 6, 7].map(sample));
    }
}
