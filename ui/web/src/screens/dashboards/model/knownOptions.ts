// The allow lists of options. An option is listed if the UI implements it, or if it only changes the styling or
// Grafana's editor. Every other option is reported as ignored. Styling that suggests other values, such as steps instead
// of lines, is reported too.
//
// An entry is a path, which covers everything below it, and in which lists have no index. `a.{b,c}` stands for `a.b`
// and `a.c`, and `*` for any key. `a=x|y` allows only these values. `false` is allowed everywhere, except by `a=true`.

const REDUCED = "options.reduceOptions.{calcs,fields,values,limit} options.{orientation,text}";
const SIZING = "options.{sizing,minVizHeight,minVizWidth,maxVizHeight}";
const LEGEND = `options.legend.{showLegend,displayMode,placement,width,overflow,asTable,isVisible,enableFacetedFilter}
  options.tooltip`;
const AXIS = `custom.{axisBorderShow,axisColorMode,axisGridShow,axisLabel,axisWidth,axisPlacement,axisSoftMin,axisSoftMax}
  custom.{fillOpacity,gradientMode,lineWidth,hideFrom}`;
const LINEAR = "custom.scaleDistribution.{type=linear,log} custom.thresholdsStyle.mode=off";
const TIMELINE = `${LEGEND} options.{showValue,rowHeight,colWidth,alignValue,mergeValues,perPage}
  custom.{fillOpacity,lineWidth,hideFrom,spanNulls=true|false,axisPlacement,axisWidth,thresholdsStyle}`;

const SINGLESTAT = `{format,decimals,prefix,postfix,valueName,tableColumn,thresholds,colors,colorValue,colorBackground}
  {mappingType,mappingTypes,valueMaps,rangeMaps,gauge,sparkline,nullPointMode,colorPrefix,colorPostfix}
  {valueFontSize,prefixFontSize,postfixFontSize}`;

const GRAPH_LEFTOVERS = `{aliasColors,bars,dashLength,dashes,fill,fillGradient,legend,lines,linewidth,nullPointMode,percentage}
  {pointradius,points,renderer,seriesOverrides,spaceLength,stack,steppedLine,thresholds,tooltip,xaxis,yaxes,yaxis}
  {grid,paceLength,x-axis,y-axis,y_formats}`;
/** The options that remain when the type of a panel changes, and that Grafana does not use afterwards either. */
const LEFTOVERS = `${GRAPH_LEFTOVERS} ${SINGLESTAT} {styles,transform,columns,content,mode}
  options.{alertThreshold,dataLinks,reduceOptions.calcs}`;
/** Stats and gauges have no custom field options. */
const SINGLE_VALUE = `${LEFTOVERS} ${REDUCED} ${LEGEND} field.custom
  options.fieldOptions.{calcs,values,limit,defaults,overrides,mappings,thresholds}`;

const PANEL = `options.annotations.{clustering,multiLane}
  {id,type,title,description,gridPos,datasource,pluginVersion,transparent,links,libraryPanel,scopedVars,key}
  {interval,maxDataPoints,timeFrom,timeShift,hideTimeOverride,cacheTimeout,queryCachingTTL,transformations}
  {repeat,repeatDirection,repeatIteration,maxPerRow,span,minSpan,height,editable,error,isNew}
  targets.{refId,datasource,hide,expr,query,rawSql,legendFormat,instant,range,interval,intervalFactor,step,resolution}
  targets.{format=time_series|table|heatmap,queryType=range|instant|traceql|randomWalk,direction=backward,maxLines}
  targets.{metricsQueryType=range,editorMode,exemplar,key,metric,includeNullMetadata,fullMetaSearch,useBackend}
  targets.{disableTextWrap,legendLink,calculatedInterval,datasourceErrors,errors,prometheusLink,limit,tableType}
  targets.{alias,dsType,groupBy,measurement,policy,resultFormat,select,tags,target,orderByTime,filters,logBase}
  field.{displayName,unit,decimals,min,max,fieldMinMax,noValue,mappings,links,color,unitScale=true,nullValueMode=null|connected}
  field.{prefix,postfix,thresholds.mode,thresholds.steps.value,thresholds.steps.color}`;

/** The options by panel type. `field` stands for the field defaults and overrides, and `custom` for `field.custom`. */
const PANEL_TYPES: Record<string, string> = {
  timeseries: `${LEFTOVERS} ${LEGEND} ${AXIS} options.legend.{calcs,sortBy,sortDesc}
    custom.{drawStyle=line|bars,lineInterpolation=linear|smooth}
    custom.{barAlignment,barWidthFactor,lineStyle,pointSize,showPoints,spanNulls,stacking}
    custom.{scaleDistribution.type=linear|log,scaleDistribution.log,thresholdsStyle,transform=negative-Y}`,
  stat: `${SINGLE_VALUE} options.{colorMode,graphMode,justifyMode,textMode,wideLayout,percentChangeColorMode}`,
  gauge: `${SINGLE_VALUE} ${SIZING} options.{showThresholdLabels,showThresholdMarkers,graphMode,sparkline,effects}
    options.{shape,barShape,barWidthFactor,endpointMarker,segmentCount,segmentSpacing,textMode=auto|value|value_and_name}`,
  bargauge: `${SINGLE_VALUE} ${SIZING} options.{displayMode,namePlacement,showUnfilled,valueMode}`,
  piechart: `${SINGLE_VALUE} options.{pieType,displayLabels,sort,legend.values}`,
  barchart: `${LEGEND} ${AXIS} ${LINEAR} options.{orientation,xField,stacking,showValue,text,barRadius,barWidth}
    options.{groupWidth,fullHighlight,xTickLabelRotation,xTickLabelSpacing,xTickLabelMaxLength}`,
  histogram: `${LEGEND} ${AXIS} ${LINEAR} options.{bucketCount,bucketSize,bucketOffset,combine}
    custom.stacking.{mode=none|normal,group}`,
  "state-timeline": TIMELINE,
  "status-history": TIMELINE,
  table: `${LEFTOVERS} {fontSize,pageSize,scroll,showHeader} options.{sortBy,frameIndex,cellHeight,showHeader}
    options.{enablePagination,footer.reducer,footer.fields,footer.countRows,footer.enablePagination}
    custom.{align,width,minWidth,hidden,hideFrom,filterable,inspect,wrapText,wrapHeaderText,displayMode,thresholdsStyle}
    custom.cellOptions.{type=auto|color-text|color-background|gauge|json-view|pill,mode,wrapText,valueDisplayMode}
    custom.{cellOptions.applyToRow,tooltip.placement}`,
  "table-old": `{fontSize,pageSize,scroll,showHeader,transform,columns} ${GRAPH_LEFTOVERS}
    styles.{pattern,alias,type,unit,decimals,mappingType,valueMaps,rangeMaps,align,dateFormat,preserveFormat,sanitize}
    styles.{colors,thresholds,linkTooltip,linkUrl,linkTargetBlank}`,
  heatmap: `{cards,color,dataFormat,heatmap,hideZeroBuckets,highlightCards,legend,tooltip,tooltipDecimals,xAxis}
    {yBucketBound=auto|upper,yAxis.format,yAxis.show,yAxis.decimals,yAxis.logBase=1} custom.hideFrom ${LINEAR}
    options.{calculate,cellGap,cellRadius,color,exemplars,legend,tooltip,showValue,filterValues.le=1e-9}
    options.{rowsFrame.layout=auto|le,yAxis.unit,yAxis.decimals,yAxis.axisPlacement}`,
  logs: `options.{sortOrder,dedupStrategy=none,enableLogDetails,enableInfiniteScrolling,prettifyLogMessage,showTime}
    options.{wrapLogMessage,fontSize,showControls,syntaxHighlighting,showLevel,timestampResolution,legend,tooltip}`,
  text: `${LEFTOVERS} options.{content,mode,code}`,
  graph: `{aliasColors,bars,lines,linewidth,dashes,dashLength,spaceLength,fill,fillGradient,pointradius,points}
    {decimals,nullPointMode,percentage,stack,renderer,paceLength,tooltip,x-axis,y-axis,y_formats,xaxis}
    legend.{show,values,min,max,avg,current,total,alignAsTable,rightSide,sideWidth,sort,sortDesc,hideEmpty,hideZero}
    yaxes.{format,min,max,logBase,decimals,label,show} thresholds.{value,op,colorMode,fill,line,fillColor,lineColor,yaxis}
    seriesOverrides.{alias,color,yaxis,transform=negative-Y,stack=false,legend,fill,fillGradient,linewidth,dashes,zindex}
    grid.{leftLogBase=1,rightLogBase=1,threshold1Color,threshold2Color} options.{alertThreshold,dataLinks}`,
  singlestat: `${SINGLESTAT} nullPointMode=connected|null`,
  "grafana-piechart-panel":
    "{format,valueName,pieType,legend,legendType,fontSize,strokeWidth,breakPoint,nullPointMode}",
};

const ORDER = "indexByName,orderByMode=manual|auto,orderBy";
const JOIN = "{byField,mode=outer|inner|outerTabular}";
/** The options by transformation. `fields` and `reducers` also occur as leftovers of the editor. */
const TRANSFORMATIONS: Record<string, string> = {
  calculateField: `{mode,timeSeries,replaceFields,alias} reduce.{include,reducer,nullValueMode} binary.{left,operator,right}
    binary.reducer unary.{operator,fieldName} cumulative.{field,reducer} index.asPercentile
    window.{field,reducer,windowSize,windowSizeMode=percentage|fixed,windowAlignment=trailing|centered}`,
  concatenate: "{frameNameMode=drop|field|label,frameNameLabel}",
  convertFieldType:
    "fields conversions.{targetField,destinationType,dateFormat,joinWith,timezone,enumConfig}",
  extractFields: "{source,format,replace,keepTime,jsonPaths,delimiter,regExp}",
  filterByRefId: "{include,exclude}",
  filterByValue: "{type=include|exclude,match=all|any} filters.{fieldName,config}",
  filterFields: "{include,exclude}",
  filterFieldsByName: "byVariable include.{names,pattern,variable} exclude.{names,pattern,variable}",
  filterFrames: "{include,exclude}",
  formatString: "{stringField,substringStart,substringEnd,outputFormat}",
  formatTime: "{timeField,outputFormat,timezone,useTimezone}",
  groupBy: "fields",
  groupingToMatrix: "{columnField,rowField,valueField,emptyValue}",
  histogram: "{fields,bucketCount,bucketSize,bucketOffset,combine}",
  joinByField: JOIN,
  labelsToFields: "{mode=columns|rows,keepLabels,valueLabel}",
  limit: "limitField",
  merge: "reducers",
  order: `{${ORDER}}`,
  organize: `{${ORDER},excludeByName,includeByName,renameByName}`,
  reduce: "{reducers,fields,mode=seriesToRows|reduceFields,includeTimeField,labelsToFields}",
  rename: "renameByName",
  renameByRegex: "{regex,renamePattern}",
  seriesToColumns: JOIN,
  seriesToRows: "reducers",
  sortBy: "fields sort.{field,desc,index}",
  timeSeriesTable: "refIdToStat *.{stat,timeField=Time}",
  transpose: "{firstFieldName,restFieldsName,emptyValue}",
};

const DASHBOARD = `{id,uid,title,description,tags,version,revision,iteration,schemaVersion,gnetId,editable,style,preload}
  {__inputs,__requires,__elements,panels,rows,links,annotations,time,timezone,refresh,liveNow,scrapeInterval}
  {graphTooltip,sharedCrosshair,cursorSync,hideControls,preferences,fiscalYearStartMonth=0,weekStart=monday}
  timepicker.{refresh_intervals,time_options,autoRefreshIntervals,quick_ranges,quickRanges,hidden,hideTimepicker}
  timepicker.{collapse,enable,notice,now,status,type,fiscalYearStartMonth=0,weekStart=monday} templating.{list,enable}`;

const VARIABLE = `{name,type,label,description,hide,datasource,query,definition,regex,sort,multi,includeAll,allValue}
  {current,options,auto,auto_count,auto_min,filters,refresh,skipUrlSync,allowCustomValue,queryValue,placeholder}
  defaultKeys
  {allFormat,multiFormat,tags,tagsQuery,tagValuesQuery,useTags,regexApplyTo=value,valuesFormat=csv}`;

const ANNOTATION = `{name,enable,hide,datasource,expr,step,titleFormat,textFormat,useValueForTime,iconColor,tagKeys}
  {type,limit,showIn,tags,refId,placement,interval,editorMode,legendFormat,range,queryType=range}
  target.{expr,interval,refId,editorMode,legendFormat,range,queryType=range,limit,matchAny,tags,type}`;

const ROW = `{id,type,title,gridPos,datasource,targets,panels,collapsed,collapse,hideHeader,fillScreen,showTitle,titleSize}
  {repeat,repeatIteration,repeatRowId,scopedVars,span,height,editable}`;

/** The allowed values by path. An empty list allows every value. */
export type AllowList = ReadonlyMap<string, readonly string[]>;

function parseAllowList(text: string): AllowList {
  const entries = text.split(/\s+/).flatMap((entry) => {
    const [prefix = "", names = ""] = entry.split(/[{}]/);
    return names.split(",").map((name) => `${prefix}${name}`.replace(/^custom\./, "field.custom."));
  });
  return new Map(
    entries.map((entry) => {
      const [path = "", values] = entry.split("=");
      return [path, values?.split("|") ?? []];
    }),
  );
}

export const PANEL_OPTIONS: ReadonlyMap<string | undefined, AllowList> = new Map(
  Object.entries(PANEL_TYPES).map(([type, options]) => [type, parseAllowList(`${PANEL} ${options}`)]),
);
export const TRANSFORMATION_OPTIONS: ReadonlyMap<string, AllowList> = new Map(
  Object.entries(TRANSFORMATIONS).map(([id, options]) => [id, parseAllowList(options)]),
);
export const DASHBOARD_OPTIONS = parseAllowList(DASHBOARD);
export const VARIABLE_OPTIONS = parseAllowList(VARIABLE);
export const ANNOTATION_OPTIONS = parseAllowList(ANNOTATION);
export const ROW_OPTIONS = parseAllowList(ROW);
