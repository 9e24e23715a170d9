// The rules that cause the most noise, each with a proposed change.

import { BellOff, CircleCheck, Lightbulb } from "lucide-react";
import type { ReactElement } from "react";
import type { FeedbackVerdict, NoiseRanking, RuleNoise } from "../../api/generated";
import { ON_CALL_PATH } from "../../api/onCall";
import { useApi } from "../../api/useApi";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { Badge, EmptyState } from "../../components/status";
import { capitalize, clip, formatCount, formatNumber, formatSeconds, pluralize } from "../../lib/format";
import { screenHref } from "../../state/url";
import { openSilenceForm } from "./dialogs";
import { Item, ItemList } from "./display";
import { VERDICT_LABELS } from "./events";
import { PeriodSelect, usePeriod } from "./period";
import { ActionButton } from "./responder";
import { tabHref } from "./tabs";

const MAX_NAME_LENGTH = 300;

export function NoiseTab(): ReactElement {
  const period = usePeriod("7d");
  const query = useApi<NoiseRanking>({
    path: `${ON_CALL_PATH}/noise`,
    params: { start: period.start },
  });
  return (
    <>
      <div className="row wrap">
        <PeriodSelect value={period.name} />
        <span className="secondary">Tricord only proposes changes, and never applies them.</span>
      </div>
      <QueryPanel title="Noisy rules" note="noisiest first" query={query} isFlush>
        {({ rules }) =>
          rules.length === 0 ? (
            <EmptyState icon={CircleCheck} title="No noisy rules in this period" />
          ) : (
            <ItemList items={rules} itemKey={({ alertname }) => alertname}>
              {(rule, index) => <RuleItem rule={rule} rank={index + 1} period={period.name} />}
            </ItemList>
          )
        }
      </QueryPanel>
    </>
  );
}

function describeActivity(rule: RuleNoise): string {
  const { score, firings, notifications, pages, acknowledged, median_duration_seconds: median } = rule;
  return [
    `Noise score ${formatNumber(score)}`,
    firings > 0 && `Fired ${pluralize(firings, "time")}`,
    median !== undefined && `Median duration ${formatSeconds(median)}`,
    pluralize(notifications, "notification"),
    pages > 0 && `${pluralize(pages, "page")}, ${formatCount(acknowledged)} acknowledged`,
  ]
    .filter(Boolean)
    .join(" · ");
}

function RuleItem({ rule, rank, period }: { rule: RuleNoise; rank: number; period: string }): ReactElement {
  const { alertname, feedback, proposal } = rule;
  const matchers = proposal?.kind === "silence" ? proposal.matchers : undefined;
  const actions = (
    <>
      {matchers && (
        <ActionButton
          icon={BellOff}
          onPress={() => openSilenceForm(`{${matchers.join(", ")}}`, "Noisy rule")}
        >
          Review silence
        </ActionButton>
      )}
      <Link className="button default" href={() => screenHref("alerts", { filter: alertname })}>
        Find rule
      </Link>
      <Link className="button default" href={() => tabHref("history", { alertname, period })}>
        History
      </Link>
    </>
  );
  return (
    <Item actions={actions}>
      <div className="row wrap">
        <h3 className="on-call-title">
          {rank}. {clip(alertname, MAX_NAME_LENGTH)}
        </h3>
        {(Object.keys(VERDICT_LABELS) as FeedbackVerdict[])
          .filter((verdict) => feedback[verdict] > 0)
          .map((verdict) => (
            <Badge key={verdict} tone="warning">
              {VERDICT_LABELS[verdict]}: {formatCount(feedback[verdict])}
            </Badge>
          ))}
      </div>
      <p className="secondary">{describeActivity(rule)}</p>
      {proposal && (
        <p className="on-call-proposal">
          <Lightbulb /> {capitalize(proposal.text)}
        </p>
      )}
    </Item>
  );
}
